"""Reads and writes the format of RocksDB's MANIFEST file, without I/O.

A manifest is a log of records, each of which adds files to one column family or removes files from
it. The log consists of blocks of 32 KiB. A record that crosses the end of a block is split into
fragments, and each fragment has a header with a checksum. The content of a record is a sequence of
tagged fields.

The format is defined in RocksDB's db/log_format.h, db/version_edit.cc and db/blob/blob_file_*.cc.
This module knows the fields that RocksDB 9.8 writes with our options, and rejects all others.
"""

import struct
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

_BLOCK_BYTES: Final = 32 << 10
_HEADER: Final = struct.Struct("<IHB")
"""The checksum, length and type of a fragment."""
_FULL, _FIRST, _MIDDLE, _LAST = 1, 2, 3, 4

# The tags of a record's fields.
_COMPARATOR: Final = 1
_LOG_NUMBER: Final = 2
_NEXT_FILE: Final = 3
_LAST_SEQUENCE: Final = 4
_REMOVED_TABLE: Final = 6
_ADDED_TABLE: Final = 103
_FAMILY: Final = 200
_ADDED_FAMILY: Final = 201
_ADDED_BLOB_FILE: Final = 400
_BLOB_GARBAGE: Final = 401
_NUMBERS: Final = frozenset((_LOG_NUMBER, _NEXT_FILE, _LAST_SEQUENCE, _FAMILY, 9, 10, 203))
"""Fields with one number. 9 and 10 are write-ahead log numbers, 203 is the highest family id."""
_IGNORED_STRINGS: Final = frozenset((8193, 8200, 8201))
"""The id of the store, the removal of write-ahead logs, and a flag about timestamps in keys."""

# The tags of a table's optional fields.
_TABLE_END: Final = 1
_OLDEST_BLOB_FILE: Final = 4
_MUST_BE_KNOWN: Final = 64

_BYTEWISE: Final = b"leveldb.BytewiseComparator"
_KEY_TRAILER_BYTES: Final = 8
"""RocksDB appends a sequence number and a type to each key."""
_LENGTH: Final = struct.Struct(">I")
_BLOB_FILE: Final = struct.Struct(">QQ")
"""The number of a blob file and the count of its live values. Big-endian, to sort by number."""


class UnknownFormatError(Exception):
    """The manifest is damaged, or has something that this module does not know."""


class _Table(NamedTuple):
    number: int
    largest_key: bytes
    oldest_blob_file: int
    """0 if the table refers to no blob file."""
    encoded: bytes


@dataclass(slots=True)
class _Record:
    numbers: dict[int, int] = field(default_factory=dict)
    added_family: bytes | None = None
    removed_tables: list[int] = field(default_factory=list)
    added_tables: list[_Table] = field(default_factory=list)
    added_blob_files: list[bytes] = field(default_factory=list)
    garbage_counts: list[tuple[int, int]] = field(default_factory=list)


class _Family:
    """The live files of a column family. Each file is one bytes object, to save memory."""

    def __init__(self) -> None:
        self._tables: list[bytes] = []
        """Sorted. Each item is the largest key, the encoded field, and the length of the key."""
        self._tables_by_number: dict[int, bytes] = {}
        self._blob_files: list[bytes] = []
        """Sorted. Each item is a _BLOB_FILE and the encoded field."""

    def apply(self, record: _Record) -> None:
        # A table that moves to another level is removed and added by the same record.
        for number in record.removed_tables:
            if item := self._tables_by_number.pop(number, None):
                del self._tables[bisect_left(self._tables, item)]
        for number, key, _, encoded in record.added_tables:
            item = self._tables_by_number[number] = key + encoded + _LENGTH.pack(len(key))
            insort(self._tables, item)
        for item in record.added_blob_files:
            insort(self._blob_files, item)
        for number, count in record.garbage_counts:
            self._add_garbage(number, count)

    def _add_garbage(self, number: int, count: int) -> None:
        files = self._blob_files
        index = bisect_left(files, _BLOB_FILE.pack(number, 0))
        if index == len(files):
            return
        found, live = _BLOB_FILE.unpack_from(files[index])
        if found != number:
            return
        # No record removes a blob file: RocksDB deletes it once all its values are garbage.
        if live <= count:
            del files[index]
        else:
            files[index] = _BLOB_FILE.pack(number, live - count) + files[index][_BLOB_FILE.size :]

    def select(self, start: bytes) -> Iterator[tuple[str, bytes]]:
        """Yields the name and encoded field of each file that keys from ``start`` on may need."""
        oldest_blob_files = []
        for item in self._tables[bisect_left(self._tables, start) :]:
            (key_bytes,) = _LENGTH.unpack(item[-_LENGTH.size :])
            table, _ = _read_table(item, key_bytes)
            yield f"{table.number:06}.sst", table.encoded
            if table.oldest_blob_file:
                oldest_blob_files.append(table.oldest_blob_file)
        if oldest_blob_files:
            # The manifest does not say which of the later blob files a table refers to.
            first = bisect_left(self._blob_files, _BLOB_FILE.pack(min(oldest_blob_files), 0))
            for item in self._blob_files[first:]:
                yield f"{_BLOB_FILE.unpack_from(item)[0]:06}.blob", item[_BLOB_FILE.size :]


class LiveFiles:
    """The files of a store, according to the part of its manifest that has been read so far."""

    def __init__(self) -> None:
        self.offset = 0
        """The offset in the manifest after the last record that was applied."""
        self._family_ids = {b"default": 0}
        self._families = defaultdict[int, _Family](_Family)
        self._counters = {_NEXT_FILE: 0, _LAST_SEQUENCE: 0}

    def read(self, data: bytes) -> None:
        """Applies the complete records in ``data``, the manifest's bytes from :attr:`offset` on.

        Raises UnknownFormatError; the offset then stays before the rejected record.
        """
        for content, end in _split_records(data, self.offset):
            try:
                record = _read_record(content)
            except (IndexError, struct.error) as error:
                raise UnknownFormatError("a record has a malformed field") from error
            family_id = record.numbers.get(_FAMILY, 0)
            if record.added_family is not None:
                self._family_ids[record.added_family] = family_id
            self._families[family_id].apply(record)
            for tag, highest in self._counters.items():
                self._counters[tag] = max(highest, record.numbers.get(tag, 0))
            self.offset = end

    def select(self, starts: Mapping[str, bytes]) -> tuple[list[str], bytes]:
        """Chooses the files for the keys of each column family from its start key on.

        Returns their names, and a manifest that lists only these files. Raises UnknownFormatError
        if there is no such family.
        """
        names: list[str] = []
        no_log = _varints(_LOG_NUMBER, 0)
        records = [no_log + b"".join(_varints(*counter) for counter in self._counters.items())]
        for family, start in starts.items():
            encoded_name = family.encode()
            if (family_id := self._family_ids.get(encoded_name)) is None:
                raise UnknownFormatError(f"there is no column family named {family}")
            prefix = _varints(_FAMILY, family_id)
            if family_id:
                records.append(prefix + _varints(_ADDED_FAMILY, len(encoded_name)) + encoded_name)
            files = dict(self._families[family_id].select(start))
            names.extend(files)
            records.append(b"".join((prefix, no_log, *files.values())))
        return names, join_records(records)


def join_records(records: Iterable[bytes]) -> bytes:
    """Builds a manifest from the contents of its records."""
    log = bytearray()
    for record in records:
        position, kind = 0, 0
        while kind not in (_FULL, _LAST):
            log += bytes(_padding(len(log)))
            end = position + _BLOCK_BYTES - len(log) % _BLOCK_BYTES - _HEADER.size
            ending, continuing = (_LAST, _MIDDLE) if kind else (_FULL, _FIRST)
            kind = ending if end >= len(record) else continuing
            fragment, position = record[position:end], end
            log += _HEADER.pack(_checksum(bytes([kind]) + fragment), len(fragment), kind) + fragment
    return bytes(log)


def _split_records(data: bytes, offset: int) -> Iterator[tuple[bytes, int]]:
    """Yields each record's content and end offset. ``data`` begins at ``offset`` of the file."""
    position = 0
    fragments: list[bytes] = []
    while True:
        begin = position + _padding(offset + position) + _HEADER.size
        if begin > len(data):
            return
        checksum, length, kind = _HEADER.unpack_from(data, begin - _HEADER.size)
        position = begin + length
        if (offset + begin - 1) % _BLOCK_BYTES + length >= _BLOCK_BYTES:
            raise UnknownFormatError("a record crosses the end of its block")
        if position > len(data):
            return  # The writer has not finished this record, or crashed while writing it.
        if kind not in ((_MIDDLE, _LAST) if fragments else (_FULL, _FIRST)):
            raise UnknownFormatError(f"a record has the unexpected type {kind}")
        # Without this check, damage would get a valid checksum in the manifest that we write.
        if checksum != _checksum(data[begin - 1 : position]):
            raise UnknownFormatError("a record has a wrong checksum")
        fragments.append(data[begin:position])
        if kind in (_FULL, _LAST):
            yield b"".join(fragments), offset + position
            fragments = []


def _padding(offset: int) -> int:
    """The number of bytes to skip at an offset, because no header fits into the block's rest."""
    left = -offset % _BLOCK_BYTES
    return left if left < _HEADER.size else 0


def _read_record(data: bytes) -> _Record:
    record, position = _Record(), 0
    while position < len(data):
        begin = position
        tag, position = _read_varint(data, position)
        if tag in _NUMBERS:
            record.numbers[tag], position = _read_varint(data, position)
        elif tag == _ADDED_TABLE:
            table, position = _read_table(data, begin)
            record.added_tables.append(table)
        elif tag == _REMOVED_TABLE:
            (_level, number), position = _read_varints(data, position, 2)
            record.removed_tables.append(number)
        elif tag == _ADDED_BLOB_FILE:
            (number, count, _size), position = _read_varints(data, position, 3)
            _checksum_method, position = _read_string(data, position)
            _checksum_value, position = _read_string(data, position)
            position = _read_blob_end(data, position)
            record.added_blob_files.append(_BLOB_FILE.pack(number, count) + data[begin:position])
        elif tag == _BLOB_GARBAGE:
            (number, count, _size), position = _read_varints(data, position, 3)
            position = _read_blob_end(data, position)
            record.garbage_counts.append((number, count))
        elif tag == _ADDED_FAMILY:
            record.added_family, position = _read_string(data, position)
        elif tag == _COMPARATOR or tag in _IGNORED_STRINGS:
            value, position = _read_string(data, position)
            if tag == _COMPARATOR and value != _BYTEWISE:
                raise UnknownFormatError(f"keys are sorted by {value!r}")
        else:
            raise UnknownFormatError(f"a record has a field with the tag {tag}")
    return record


def _read_table(data: bytes, begin: int) -> tuple[_Table, int]:
    (_tag, _level, number, _size), position = _read_varints(data, begin, 4)
    _smallest, position = _read_string(data, position)
    largest, position = _read_string(data, position)
    _sequence_numbers, position = _read_varints(data, position, 2)
    oldest_blob_file = 0
    while True:
        tag, position = _read_varint(data, position)
        if tag == _TABLE_END:
            key = largest[:-_KEY_TRAILER_BYTES]
            return _Table(number, key, oldest_blob_file, data[begin:position]), position
        if tag & _MUST_BE_KNOWN:
            raise UnknownFormatError(f"a table has a field with the tag {tag}")
        value, position = _read_string(data, position)
        if tag == _OLDEST_BLOB_FILE:
            oldest_blob_file, _ = _read_varint(value, 0)


def _read_blob_end(data: bytes, position: int) -> int:
    if data[position]:
        raise UnknownFormatError("a blob file has an optional field")
    return position + 1


def _read_string(data: bytes, position: int) -> tuple[bytes, int]:
    length, begin = _read_varint(data, position)
    if (end := begin + length) > len(data):
        raise UnknownFormatError("a field is longer than its record")
    return data[begin:end], end


def _read_varints(data: bytes, position: int, count: int) -> tuple[list[int], int]:
    numbers = []
    for _ in range(count):
        number, position = _read_varint(data, position)
        numbers.append(number)
    return numbers, position


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    number = shift = 0
    while (byte := data[position]) & 0x80:
        number |= (byte & 0x7F) << shift
        shift += 7
        position += 1
    return number | byte << shift, position + 1


def _varints(*numbers: int) -> bytes:
    encoded = bytearray()
    for number in numbers:
        rest = number
        while rest > 0x7F:
            encoded.append(rest & 0x7F | 0x80)
            rest >>= 7
        encoded.append(rest)
    return bytes(encoded)


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


_CRC_TABLE: Final = tuple(map(_crc_of_byte, range(256)))


def _checksum(data: bytes) -> int:
    """The CRC-32C of a fragment's type and content, rotated and offset as RocksDB stores it."""
    crc, table = 0xFFFFFFFF, _CRC_TABLE
    for byte in data:
        crc = table[crc & 0xFF ^ byte] ^ crc >> 8
    crc ^= 0xFFFFFFFF
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF
