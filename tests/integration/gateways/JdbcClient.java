import java.sql.*;
import java.util.*;

/** Prints what PostgreSQL's JDBC driver finds at a URL, as lines of "name=value". */
public class JdbcClient {
    public static void main(String[] arguments) throws SQLException {
        try (Connection connection =
                DriverManager.getConnection(arguments[0], "admin", System.getenv("PGPASSWORD"))) {
            metadata(connection.getMetaData());
            print("session", connection.getSchema() + " " + connection.isValid(0));
            prepared(connection);
            inPortions(connection);
            transactions(connection);
        }
    }

    static void metadata(DatabaseMetaData about) throws SQLException {
        String[] kinds = {"TABLE", "VIEW"};
        print("catalogs", rows(about.getCatalogs(), "TABLE_CAT"));
        print("schemas", rows(about.getSchemas(), "TABLE_SCHEM"));
        print("tables", rows(about.getTables(null, "public", "%", kinds), "TABLE_NAME", "TABLE_TYPE"));
        print("columns", rows(about.getColumns(null, null, "orders", "%"), "COLUMN_NAME", "TYPE_NAME"));
        print("price", rows(about.getColumns(null, null, "orders", "price"), "COLUMN_SIZE", "DECIMAL_DIGITS"));
        print("keys", rows(about.getPrimaryKeys(null, "public", "orders"), "COLUMN_NAME"));
        print("references", rows(about.getImportedKeys(null, "public", "orders"), "FK_NAME"));
        print("indexes", rows(about.getIndexInfo(null, "public", "orders", false, true), "INDEX_NAME"));
        print("functions", rows(about.getFunctions(null, "public", "%"), "FUNCTION_NAME"));
        print("types", rows(about.getTypeInfo(), "TYPE_NAME").contains("int8"));
        print("keywords", about.getSQLKeywords().contains("qualify"));
    }

    /** After five runs the driver names the statement and asks for binary values. */
    static void prepared(Connection connection) throws SQLException {
        PreparedStatement query = connection.prepareStatement(
                "SELECT id, price, day, tags FROM orders WHERE id = ? AND item = ? AND day < ?");
        Set<String> answers = new HashSet<>();
        for (int run = 0; run < 7; run++) {
            query.setLong(1, 1);
            query.setString(2, "tea");
            query.setDate(3, java.sql.Date.valueOf("2027-01-01"));
            ResultSet row = query.executeQuery();
            row.next();
            answers.add(row.getLong(1) + " " + row.getBigDecimal(2) + " " + row.getDate(3) + " "
                    + Arrays.toString((Object[]) row.getArray(4).getArray()) + " "
                    + row.getMetaData().getColumnTypeName(1));
        }
        print("prepared", answers);
    }

    static void inPortions(Connection connection) throws SQLException {
        connection.setAutoCommit(false);
        Statement query = connection.createStatement();
        query.setFetchSize(300);
        List<String> numbers = rows(query.executeQuery("SELECT n FROM range(1000) t(n)"), "n");
        print("fetched", numbers.stream().mapToLong(Long::parseLong).sum());
        connection.commit();
    }

    static void transactions(Connection connection) throws SQLException {
        Statement statement = connection.createStatement();
        statement.execute("CREATE TABLE by_jdbc (id int PRIMARY KEY, name text)");
        PreparedStatement insert = connection.prepareStatement("INSERT INTO by_jdbc VALUES (?, ?)");
        for (int id = 0; id < 300; id++) {
            insert.setInt(1, id);
            insert.setString(2, "row " + id);
            insert.addBatch();
        }
        int inserted = Arrays.stream(insert.executeBatch()).sum();
        connection.commit();

        connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
        statement.execute("DELETE FROM by_jdbc");
        connection.rollback();

        int deleted = statement.executeUpdate("DELETE FROM by_jdbc WHERE id < 100");
        Savepoint savepoint = connection.setSavepoint();
        statement.execute("DROP TABLE by_jdbc");
        connection.rollback(savepoint);
        connection.setAutoCommit(true);
        List<String> left = rows(statement.executeQuery("SELECT count(*) AS n FROM by_jdbc"), "n");
        print("transactions", inserted + " " + deleted + " " + left);
        statement.execute("DROP TABLE by_jdbc");
    }

    static List<String> rows(ResultSet result, String... columns) throws SQLException {
        List<String> rows = new ArrayList<>();
        while (result.next()) {
            StringJoiner row = new StringJoiner(" ");
            for (String column : columns) {
                row.add(result.getString(column));
            }
            rows.add(row.toString());
        }
        return rows;
    }

    static void print(String name, Object value) {
        System.out.println(name + "=" + value);
    }
}
