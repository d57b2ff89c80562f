// Appends numbered events to the collection "events" exactly once, even if the server or this
// program is restarted, and then reads them back. See docs/connect/grpc.md.
//
//	go generate    # needs protoc
//	ALDER_TOKEN=... go run . HOST:PORT PRODUCER COUNT
package main

//go:generate sh generate.sh

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/alder-example/alder"
)

const (
	collection = "events"
	batchSize  = 100
	// Beyond 2^53, where a float64 would round it.
	firstID = int64(1) << 60
)

type event struct {
	ID       int64  `json:"id"`
	Producer string `json:"producer"`
}

func isTemporary(err error, trailer metadata.MD) bool {
	reason := trailer.Get("alder-reason")
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded:
		return true
	case codes.Canceled: // Without a reason, the server has dropped the call.
		return len(reason) == 0
	}
	return slices.ContainsFunc(reason, func(one string) bool {
		return one == "OVERLOADED" || one == "NOT_OWNER" || one == "SCHEMA_CHANGED"
	})
}

// retry repeats a call after temporary errors for five minutes, and exits after any other error.
func retry[T any](call func(context.Context, grpc.CallOption) (T, error)) T {
	login := context.Background()
	if token := os.Getenv("ALDER_TOKEN"); token != "" {
		login = metadata.AppendToOutgoingContext(login, "authorization", "Bearer "+token)
	}
	giveUp := time.Now().Add(5 * time.Minute)
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		var trailer metadata.MD
		ctx, cancel := context.WithTimeout(login, 30*time.Second)
		result, err := call(ctx, grpc.Trailer(&trailer))
		cancel()
		if err == nil {
			return result
		}
		if !isTemporary(err, trailer) || time.Now().After(giveUp) {
			log.Fatal(err)
		}
		log.Print("retrying: ", err)
		time.Sleep(pause)
	}
}

func progress(client alder.JsonClient, producer string) *alder.JsonProducerResponse {
	request := &alder.JsonProducerRequest{Collection: collection, Producer: producer}
	return retry(func(ctx context.Context, option grpc.CallOption) (*alder.JsonProducerResponse, error) {
		return client.Producer(ctx, request, option)
	})
}

func appendEvents(client alder.JsonClient, producer string, count int64) {
	// An earlier run may have stored some of the events.
	for sequence := progress(client, producer).NextSequence; sequence < count; {
		request := &alder.JsonAppendRequest{Collection: collection, Producer: producer, Sequence: sequence}
		for n := sequence; n < min(sequence+batchSize, count); n++ {
			request.Documents = append(request.Documents, toJSON(event{firstID + n, producer}))
		}
		// Every attempt sends the same request, so the server can skip what it already has.
		response := retry(func(ctx context.Context, option grpc.CallOption) (*alder.JsonAppendResponse, error) {
			return client.Append(ctx, request, option)
		})
		if response.Quarantined > 0 {
			log.Print("quarantined: ", response.Reasons)
		}
		sequence += response.Documents
	}
}

func query(client alder.JsonClient, request *alder.JsonExecuteRequest) []string {
	return retry(func(ctx context.Context, option grpc.CallOption) ([]string, error) {
		stream, err := client.Execute(ctx, request, option)
		var rows []string
		for err == nil {
			var response *alder.JsonExecuteResponse
			response, err = stream.Recv()
			rows = append(rows, response.GetRows()...)
		}
		if err == io.EOF {
			return rows, nil
		}
		return nil, err
	})
}

func toJSON(value any) string {
	return string(must(json.Marshal(value)))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: go run . HOST:PORT PRODUCER COUNT")
	}
	producer, count := os.Args[2], must(strconv.ParseInt(os.Args[3], 10, 64))
	connection := must(grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer connection.Close()
	client := alder.NewJsonClient(connection)

	appendEvents(client, producer, count)
	rows := query(client, &alder.JsonExecuteRequest{
		Sql:          "SELECT count(*) AS events, max(id) AS last_id FROM events WHERE producer = ?",
		Parameters:   toJSON([]string{producer}),
		MinPositions: []string{progress(client, producer).Positions},
	})
	fmt.Println(rows[0])
}
