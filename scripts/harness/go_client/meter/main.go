// Measures what clients of etcd's Go library notice of a fault, for scripts/bench/failover_links.py.
//
//	meter ENDPOINT...
//
// Every client knows all endpoints. The program prints "ready" once each member serves three
// keep-alive streams and three plain watches, and a line of JSON after its input is closed.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	clientsPerMember = 3
	ttlSeconds       = 10
	// The default of etcdctl
	deadline = 5 * time.Second
	interval = 20 * time.Millisecond
	key      = "meter"
)

var (
	background                   = context.Background()
	requests, failed, leasesLost atomic.Int64
)

// A pause is the longest time between two events.
type pause struct {
	sync.Mutex
	last    time.Time
	longest time.Duration
}

// mark records an event, and returns the longest pause so far.
func (p *pause) mark() time.Duration {
	p.Lock()
	defer p.Unlock()
	now := time.Now()
	if !p.last.IsZero() {
		p.longest = max(p.longest, now.Sub(p.last))
	}
	p.last = now
	return p.longest
}

func main() {
	setup := time.AfterFunc(time.Minute, func() { log.Fatal("cannot open streams to every member") })
	var clients []*clientv3.Client
	var watches []*pause
	for _, endpoint := range os.Args[1:] {
		for range clientsPerMember {
			client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:], Logger: zap.NewNop()}))
			member := must(client.Status(background, endpoint)).Header.MemberId
			keepLease(client, member)
			clients, watches = append(clients, client), append(watches, watch(client, member))
		}
	}
	setup.Stop()

	var writes pause
	for _, p := range append(watches, &writes) {
		p.mark()
	}
	running, stop := context.WithCancel(background)
	var pending sync.WaitGroup
	pending.Go(func() {
		// On a schedule, so that requests which hang do not hold up later ones
		for number := 0; running.Err() == nil; number++ {
			pending.Go(func() { request(clients[number%len(clients)], number%2 == 0, &writes) })
			time.Sleep(interval)
		}
	})
	fmt.Println("ready")
	io.Copy(io.Discard, os.Stdin)

	var watchPause time.Duration
	for _, p := range watches {
		watchPause = max(watchPause, p.mark())
	}
	writePause := writes.mark()
	stop()
	pending.Wait()
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"write_pause_seconds": writePause.Seconds(),
		"watch_pause_seconds": watchPause.Seconds(),
		"requests":            requests.Load(),
		"failed":              failed.Load(),
		"leases":              len(clients),
		"leases_lost":         leasesLost.Load(),
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// request sends a put or a linearizable get.
func request(client *clientv3.Client, isPut bool, writes *pause) {
	ctx, cancel := context.WithTimeout(background, deadline)
	defer cancel()
	operation := clientv3.OpGet(key)
	if isPut {
		operation = clientv3.OpPut(key, "")
	}
	requests.Add(1)
	if _, err := client.Do(ctx, operation); err != nil {
		failed.Add(1)
	} else if isPut {
		writes.mark()
	}
}

// keepLease keeps a new lease alive. The client chooses the member for each stream, so this opens
// streams until one goes to the given member.
func keepLease(client *clientv3.Client, member uint64) {
	lease := must(client.Grant(background, ttlSeconds)).ID
	for {
		lessor := clientv3.NewLease(client)
		renewals := must(lessor.KeepAlive(background, lease))
		if first := <-renewals; first != nil && first.MemberId == member {
			go func() {
				for range renewals {
				}
				leasesLost.Add(1)
			}()
			return
		}
		lessor.Close()
	}
}

// watch opens a watch on the given member, in the same way, and returns the pause in its events.
func watch(client *clientv3.Client, member uint64) *pause {
	for {
		watcher := clientv3.NewWatcher(client)
		responses := watcher.Watch(background, key, clientv3.WithCreatedNotify())
		if first := <-responses; first.Created && first.Header.MemberId == member {
			events := new(pause)
			go func() {
				for response := range responses {
					if len(response.Events) > 0 {
						events.mark()
					}
				}
			}()
			return events
		}
		watcher.Close()
	}
}
