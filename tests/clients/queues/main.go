// The load that `cargo xtask measure queue` puts on Kafka, RabbitMQ and NATS. Tidelog gets the same
// load from proving/src/bin/measure/queue/tidelog.rs.
//
//	load -system NAME -servers A,B,C -queue NAME [FLAGS] fill|work|lone
//
// Each task prints its result as a line of JSON.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

// Records that a producer may have sent without a confirmation.
const window = 4096

// A system is the client side of one queue.
type system interface {
	// Creates the queue if it is missing, and prepares it for a new set of workers.
	prepare(ctx context.Context) error
	// Returns the number of records that a new set of workers would find.
	backlog(ctx context.Context) (int64, error)
	// True if an acknowledgement removes its record from the backlog.
	removes() bool
	// Sends records, and returns when the servers have confirmed all of them.
	produce(ctx context.Context, count int64, value func() []byte) error
	// Returns a worker with a connection of its own.
	worker(ctx context.Context, prefetch int) (worker, error)
}

// A worker takes records. One goroutine uses it.
type worker interface {
	// Waits for a record.
	receive(ctx context.Context) error
	// Acknowledges the record that was received last. With a prefetch of 1, waits for the server's
	// confirmation.
	acknowledge(ctx context.Context) error
	// Waits until all acknowledgements are confirmed, and fails if any was refused.
	flush(ctx context.Context) error
	close()
}

func main() {
	name := flag.String("system", "", "kafka, rabbitmq or nats")
	servers := flag.String("servers", "", "the brokers' addresses, with commas between them")
	queue := flag.String("queue", "", "the name of the queue; for Kafka, an existing topic")
	recordBytes := flag.Int("record-bytes", 1024, "the size of a record")
	records := flag.Int64("records", 0, "the size of the backlog, or the most records to take")
	workers := flag.Int("workers", 1, "the number of workers")
	prefetch := flag.Int("prefetch", 1, "the records that a worker may fetch ahead")
	duration := flag.Duration("duration", 0, "the longest work, or the pause before a lone record")
	timeout := flag.Duration("timeout", 10*time.Minute, "the time after which the task fails")
	flag.Parse()
	log.SetFlags(0)
	time.AfterFunc(*timeout, func() { log.Fatalf("the task did not end within %v", *timeout) })

	ctx := context.Background()
	target, err := connect(*name, strings.Split(*servers, ","), *queue, *recordBytes)
	check(err)
	check(target.prepare(ctx))
	switch flag.Arg(0) {
	case "fill":
		present, err := target.backlog(ctx)
		check(err)
		missing := max(0, *records-present)
		check(target.produce(ctx, missing, values(*recordBytes)))
		report(missing)
	case "work":
		check(work(ctx, target, pass{*workers, *prefetch, *records, *duration}))
	case "lone":
		check(lone(ctx, target, pass{1, *prefetch, *records, *duration}, values(*recordBytes)))
	default:
		log.Fatalf("the task %q is unknown: use fill, work or lone", flag.Arg(0))
	}
}

func connect(name string, servers []string, queue string, recordBytes int) (system, error) {
	switch name {
	case "kafka":
		return connectKafka(servers, queue, recordBytes)
	case "rabbitmq":
		return connectRabbitMQ(servers, queue)
	case "nats":
		return connectNATS(servers, queue)
	}
	return nil, fmt.Errorf("the system %q is unknown: use kafka, rabbitmq or nats", name)
}

// Returns a source of random values that repeat too rarely for compression.
func values(size int) func() []byte {
	const count = 4096
	pool, next := make([]byte, count*size), 0
	rand.Read(pool)
	return func() []byte {
		next = (next + 1) % count
		return pool[next*size : (next+1)*size]
	}
}

// Repeats an attempt until it succeeds, for at most a minute.
func retry(attempt func() error) error {
	end := time.Now().Add(time.Minute)
	for {
		if err := attempt(); err == nil || time.Now().After(end) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func report(result any) {
	check(json.NewEncoder(os.Stdout).Encode(result))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
