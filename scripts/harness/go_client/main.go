// A client on etcd's clientv3 module, with its default retries, for test_go_client.py.
//
//	go_client ENDPOINT...
//
// It writes, watches, lists and saves snapshots until its input is closed, and prints a line for
// each step. Errors are expected. If it receives wrong data, it prints the problem and exits with 1.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// Longer than a member's request timeout, so that clientv3 has time to retry.
	deadline = 60 * time.Second
	// Kubernetes' page size
	pageKeys = 500
	// The test has written the keys list/0000 to list/0599.
	listedKeys = 600
)

var (
	// The revision of each acknowledged write, by its key
	acknowledged sync.Map
	// The watch has received all events up to this revision.
	watched atomic.Int64
)

func main() {
	endpoints := os.Args[1:]
	client := connect(endpoints...)
	watched.Store(get(client, "none").Header.Revision)
	// On its own connections, because downloads would enlarge the flow-control window.
	go watch(connect(endpoints...))

	running, stop := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	repeat := func(pause time.Duration, step func(number int)) {
		workers.Go(func() {
			for number := 0; running.Err() == nil; number++ {
				step(number)
				time.Sleep(pause)
			}
		})
	}
	// One writer for each member, so that one of them always uses the leader.
	writers := []*clientv3.Client{client}
	for _, endpoint := range endpoints {
		writers = append(writers, connect(endpoint))
	}
	for index, writer := range writers {
		repeat(300*time.Millisecond, func(number int) {
			write(writer, fmt.Sprintf("once/%d/%d/%d", os.Getpid(), index, number))
		})
	}
	repeat(time.Second, func(int) { list(client) })
	repeat(2*time.Second, func(int) { saveSnapshot(client) })

	io.Copy(io.Discard, os.Stdin)
	stop()
	workers.Wait()
	checkEnd(client)
}

func require(isRight bool, format string, arguments ...any) {
	if !isRight {
		fmt.Printf("WRONG: "+format+"\n", arguments...)
		os.Exit(1)
	}
}

func connect(endpoints ...string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	require(err == nil, "cannot create a client: %v", err)
	return client
}

func get(client *clientv3.Client, prefix string) *clientv3.GetResponse {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	response, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	require(err == nil, "cannot read from a healthy cluster: %v", err)
	return response
}

func write(client *clientv3.Client, key string) {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	response, err := client.Put(ctx, key, "x")
	if err != nil {
		fmt.Println("write failed")
		return
	}
	acknowledged.Store(key, response.Header.Revision)
	fmt.Println("write")
}

// watch receives all keys, so each revision has an event. After some responses, it starts again
// from the revision in the header.
func watch(client *clientv3.Client) {
	for start := watched.Load() + 1; ; {
		ctx, cancel := context.WithCancel(context.Background())
		responses := client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(start))
		for range 100 {
			response, isOpen := <-responses
			require(isOpen && response.Err() == nil, "the watch has ended: %v", response.Err())
			checkEvents(response.Events)
			start = response.Header.Revision + 1
		}
		cancel()
	}
}

func checkEvents(events []*clientv3.Event) {
	for index, event := range events {
		revision, last := event.Kv.ModRevision, watched.Load()
		isNext := revision == last+1 || (revision == last && index > 0)
		require(isNext, "the watch receives revision %d after %d", revision, last)
		watched.Store(revision)
		fmt.Println("event")
	}
}

// list reads pages as Kubernetes does: it stops reading a stream at the last key of the page.
func list(client *clientv3.Client) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	found, revision := 0, int64(0)
	for hasMore := true; hasMore; {
		parts, err := client.GetStream(ctx, fmt.Sprintf("list/%04d", found),
			clientv3.WithRange("list0"), clientv3.WithLimit(pageKeys), clientv3.WithRev(revision))
		if err != nil {
			return
		}
		end, pageRevision := found+pageKeys, int64(0)
		for part := range parts {
			if part.Err() != nil {
				return
			}
			for _, kv := range part.Kvs {
				require(string(kv.Key) == fmt.Sprintf("list/%04d", found), "key %d is %s", found, kv.Key)
				found++
			}
			pageRevision, hasMore = part.Header.GetRevision(), part.More
			if found == end {
				break
			}
		}
		require(pageRevision > 0, "a page has no revision")
		if revision == 0 {
			revision = pageRevision
		}
	}
	require(found == listedKeys, "a list has %d keys", found)
	fmt.Println("list")
}

func saveSnapshot(client *clientv3.Client) {
	response, err := client.SnapshotWithVersion(context.Background())
	if err != nil {
		return
	}
	defer response.Snapshot.Close()
	fmt.Println("snapshot begun")
	data, err := io.ReadAll(response.Snapshot)
	if err != nil {
		fmt.Println("snapshot failed")
		return
	}
	size := max(0, len(data)-sha256.Size)
	digest := sha256.Sum256(data[:size])
	require(bytes.Equal(digest[:], data[size:]), "a saved snapshot does not match its digest")
	fmt.Println("snapshot")
}

func checkEnd(client *clientv3.Client) {
	final := get(client, "once/")
	for _, kv := range final.Kvs {
		require(kv.Version == 1, "%s was written once, but has version %d", kv.Key, kv.Version)
		acknowledged.CompareAndDelete(string(kv.Key), kv.ModRevision)
	}
	var lost []string
	for key := range acknowledged.Range {
		lost = append(lost, key.(string))
	}
	require(len(lost) == 0, "acknowledged writes are lost: %s", strings.Join(lost, " "))
	for end := time.Now().Add(deadline); watched.Load() < final.Header.Revision; {
		require(time.Now().Before(end), "the watch stays at revision %d", watched.Load())
		time.Sleep(10 * time.Millisecond)
	}
}
