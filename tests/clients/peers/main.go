// The load that `cargo xtask measure peers` makes with librdkafka and with the clients of NATS and
// of RabbitMQ's streams. proving/src/bin/measure/peers/own_client.rs makes the same with Tidelog's.
//
//	load --client NAME --servers A,B,C --log NAME --seconds N [--senders N] [--window N]
//
// With a window, each sender keeps that many records in flight. Without one, a sender writes 1,000
// records a second, and a consumer reads them. The program prints a line when it has connected,
// waits for a line, and prints its result as JSON. With --partitions, it makes the keyed loads of
// `cargo xtask measure shapes`.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

// A client opens connections to one cluster. A sender connects to its log's leader.
type client interface {
	// Creates the log if it is missing. Calls `acknowledged` for each record, in their order.
	sender(name string, isFlood bool, acknowledged func()) (send func(value []byte), err error)
	// Calls `delivered` for each record of the log, from its first.
	consume(name string, delivered func()) error
}

type result struct {
	Records        int64     `json:"records"`
	AcknowledgedMs []float64 `json:"acknowledged_ms,omitempty"`
	DeliveredMs    []float64 `json:"delivered_ms,omitempty"`
}

func main() {
	name := flag.String("client", "", "librdkafka, nats or rabbitmq")
	servers := flag.String("servers", "", "the brokers' addresses, with commas between them")
	prefix := flag.String("log", "", "the logs are this name with -0, -1 and so on")
	seconds := flag.Int("seconds", 1, "the duration of the load")
	senders := flag.Int("senders", 1, "the number of connections, each with a log of its own")
	window := flag.Int("window", 0, "the records that each sender has in flight")
	flag.Parse()
	log.SetFlags(0)

	duration := time.Duration(*seconds) * time.Second
	var figures result
	if *partitions > 0 {
		figures = keyed(librdkafka(*servers), *prefix, *senders, *window, duration)
	} else if target := connect(*name, strings.Split(*servers, ",")); *window == 0 {
		figures = paced(target, *prefix+"-0", duration)
	} else {
		figures = saturate(target, *prefix, *senders, *window, duration)
	}
	check(json.NewEncoder(os.Stdout).Encode(figures))
}

func connect(name string, servers []string) client {
	switch name {
	case "librdkafka":
		return librdkafka(strings.Join(servers, ","))
	case "nats":
		return jetStream(servers[0])
	case "rabbitmq":
		return rabbitStreams(servers[0])
	}
	log.Fatalf("the client %q is unknown: use librdkafka, nats or rabbitmq", name)
	return nil
}

func awaitStart() {
	fmt.Println("ready")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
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

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
