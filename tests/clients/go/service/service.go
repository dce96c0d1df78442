// A member of a group with the defaults of franz-go or sarama.
// proving/src/torture/groups/members.rs describes its arguments and output.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	brokers      = strings.Split(os.Args[2], ",")
	group, topic = os.Args[3], os.Args[4]
	pause        = must(time.ParseDuration(os.Args[5] + "ms"))
)

func main() {
	running, stop := context.WithCancel(context.Background())
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		stop()
	}()
	libraries := map[string]func(context.Context){"franz-go": withFranzGo, "sarama": withSarama}
	libraries[os.Args[1]](running)
}

func withFranzGo(running context.Context) {
	// It starts at the beginning, so the moment at which it finds its position does not matter.
	assigned := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		for _, partition := range partitions[topic] {
			fmt.Println("position", partition)
		}
	}
	client := must(kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.OnPartitionsAssigned(assigned),
	))
	defer client.Close()
	for running.Err() == nil {
		fetches := client.PollRecords(running, 100)
		fetches.EachError(func(_ string, partition int32, err error) { log.Println(partition, err) })
		fetches.EachRecord(func(record *kgo.Record) { show(record.Value) })
		rest(running)
	}
}

func withSarama(running context.Context) {
	member := must(sarama.NewConsumerGroup(brokers, group, sarama.NewConfig()))
	for running.Err() == nil {
		if err := member.Consume(running, []string{topic}, handler{}); err != nil {
			log.Print(err)
			break
		}
	}
	if err := member.Close(); err != nil {
		log.Print(err)
	}
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	fmt.Println("position", claim.Partition())
	for {
		select {
		case <-session.Context().Done():
			return nil
		case record, isOpen := <-claim.Messages():
			if !isOpen {
				return nil
			}
			show(record.Value)
			session.MarkMessage(record, "")
			rest(session.Context())
		}
	}
}

func show(value []byte) {
	fmt.Printf("record %s\n", bytes.TrimSpace(value))
}

func rest(running context.Context) {
	select {
	case <-running.Done():
	case <-time.After(pause):
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
