// Sends requests as fast as they complete, for scripts/bench/go_requests.py.
//
//	requests [FLAGS] ENDPOINT...
//
// The connections are spread over the endpoints, and the clients over the connections. The program
// prints "ready" once each client has written its key, and finally a line of JSON with the results.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var value = strings.Repeat("v", 256)

// A client has one key, and one request in flight.
type client struct {
	connection *clientv3.Client
	key        string
}

func (c client) put() {
	must(c.connection.Put(context.Background(), c.key, value))
}

func (c client) get() {
	found := must(c.connection.Get(context.Background(), c.key)).Kvs
	if len(found) != 1 || string(found[0].Value) != value {
		log.Fatalf("wrong result for %s: %v", c.key, found)
	}
}

func main() {
	clientCount := flag.Int("clients", 1, "the number of requests in flight")
	connectionCount := flag.Int("connections", 1, "the number of connections")
	duration := flag.Duration("duration", time.Second, "how long to send requests")
	isRead := flag.Bool("read", false, "send linearizable Range requests instead of Put")
	flag.Parse()
	time.AfterFunc(*duration+time.Minute, func() { log.Fatal("the requests timed out") })
	send := client.put
	if *isRead {
		send = client.get
	}

	connections := make([]*clientv3.Client, *connectionCount)
	for number := range connections {
		endpoints := []string{flag.Arg(number % flag.NArg())}
		connections[number] = must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
	}
	var running sync.WaitGroup
	clients := make([]client, *clientCount)
	for number := range clients {
		clients[number] = client{connections[number%len(connections)], fmt.Sprintf("%08d", number)}
		running.Go(clients[number].put)
	}
	running.Wait()
	fmt.Println("ready")

	started := time.Now()
	latencies := make([][]float64, len(clients))
	for number, sender := range clients {
		running.Go(func() {
			for sent := time.Now(); sent.Sub(started) < *duration; sent = time.Now() {
				send(sender)
				latencies[number] = append(latencies[number], time.Since(sent).Seconds())
			}
		})
	}
	running.Wait()
	results := map[string]any{"seconds": time.Since(started).Seconds(), "latencies": slices.Concat(latencies...)}
	fmt.Printf("%s\n", must(json.Marshal(results)))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
