// Runs services that register themselves and then change nothing, for scripts/bench/fleet.py and
// scripts/bench/restarts.py.
//
//	fleet [FLAGS] ENDPOINT...
//
// Each service has its own client, a lease, a key, and a watch on its group of ten. The program
// prints "ready" once all have registered, and the number of lost leases after its input is closed.
//
// For each line of input, it writes a key in every group, and waits until all services have received
// that event. It then prints the revisions at which watches have resumed so far, as a JSON array.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const groupSize = 10

var leasesLost atomic.Int64

// The services that have yet to receive the fresh event
var stale sync.WaitGroup

var resumed = struct {
	sync.Mutex
	revisions []int64
}{revisions: []int64{}}

func main() {
	var files transport.TLSInfo
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the CA certificate")
	flag.StringVar(&files.CertFile, "cert", "", "the client certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the client's private key")
	services := flag.Int("services", 1, "the number of services")
	ttl := flag.Int64("ttl", 10, "the TTL of the leases, in seconds")
	ramp := flag.Duration("ramp", 0, "the period over which the services start")
	flag.Parse()
	config := clientv3.Config{Endpoints: flag.Args(), Logger: zap.NewNop()}
	config.DialOptions = []grpc.DialOption{grpc.WithChainStreamInterceptor(observe)}
	if !files.Empty() {
		config.TLS = must(files.ClientConfig())
	}

	setup := time.AfterFunc(*ramp+time.Minute, func() { log.Fatal("registration timed out") })
	var registrations sync.WaitGroup
	// On a slow machine, unlimited registrations would queue for longer than their leases last.
	slots := make(chan struct{}, 50)
	for number := range *services {
		registrations.Go(func() {
			time.Sleep(*ramp / time.Duration(*services) * time.Duration(number))
			slots <- struct{}{}
			register(must(clientv3.New(config)), number, *ttl)
			<-slots
		})
	}
	registrations.Wait()
	setup.Stop()
	fmt.Println("ready")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		refresh(config, *services)
		resumed.Lock()
		fmt.Printf("%s\n", must(json.Marshal(resumed.revisions)))
		resumed.Unlock()
	}
	fmt.Println(leasesLost.Load())
}

// register starts a service, which keeps running in the background.
func register(client *clientv3.Client, number int, ttl int64) {
	ctx := context.Background()
	lease := must(client.Grant(ctx, ttl)).ID
	renewals := must(client.KeepAlive(ctx, lease))
	go func() {
		drain(renewals)
		leasesLost.Add(1)
	}()
	must(client.Put(ctx, fmt.Sprint(group(number), number), "192.0.2.1:8080", clientv3.WithLease(lease)))
	responses := client.Watch(ctx, group(number), clientv3.WithPrefix())
	go func() {
		for response := range responses {
			for _, event := range response.Events {
				if strings.HasSuffix(string(event.Kv.Key), "/fresh") {
					stale.Done()
				}
			}
		}
	}()
}

func group(service int) string {
	return fmt.Sprintf("fleet/%d/%d/", os.Getpid(), service/groupSize)
}

// refresh sends an event to all services, and returns once they have received it.
func refresh(config clientv3.Config, services int) {
	timeout := time.AfterFunc(5*time.Minute, func() { log.Fatal("a service received no fresh event") })
	defer timeout.Stop()
	stale.Add(services)
	// An older client might still be waiting to reconnect.
	writer := must(clientv3.New(config))
	defer writer.Close()
	var writes sync.WaitGroup
	for first := 0; first < services; first += groupSize {
		writes.Go(func() { must(writer.Put(context.Background(), group(first)+"fresh", "")) })
	}
	writes.Wait()
	stale.Wait()
}

// observe records the resumed watches, which the client hides from its caller.
func observe(ctx context.Context, description *grpc.StreamDesc, connection *grpc.ClientConn,
	method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, description, connection, method, options...)
	if err != nil {
		return nil, err
	}
	return observedStream{stream}, nil
}

type observedStream struct{ grpc.ClientStream }

func (stream observedStream) SendMsg(message any) error {
	request, _ := message.(*etcdserverpb.WatchRequest)
	if revision := request.GetCreateRequest().GetStartRevision(); revision > 0 {
		resumed.Lock()
		resumed.revisions = append(resumed.revisions, revision)
		resumed.Unlock()
	}
	return stream.ClientStream.SendMsg(message)
}

func drain[T any](channel <-chan T) {
	for range channel {
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
