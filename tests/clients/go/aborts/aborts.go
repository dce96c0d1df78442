// Go's part in the judge of aborts. proving/src/bin/judges/aborts/programs.rs describes it.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const timeout = 15 * time.Second

var (
	ctx     = context.Background()
	brokers = os.Args[3:4]
	topic   = os.Args[4]
)

func main() {
	map[string]func(){
		"franz-go read":  readFranzGo,
		"franz-go write": writeFranzGo,
		"sarama read":    readSarama,
		"sarama write":   writeSarama,
		"kafka-go read":  readKafkaGo,
	}[os.Args[1]+" "+os.Args[2]]()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func obey(calls map[string]func() error, send func(key string) error) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var err error
		if call, key, hasKey := strings.Cut(lines.Text(), " "); hasKey {
			err = send(key)
		} else {
			err = calls[call]()
		}
		fmt.Println(kind(err))
	}
}

func kind(err error) string {
	if err == nil {
		return "ok"
	}
	if known, ok := errors.AsType[*kerr.Error](err); ok {
		return known.Message
	}
	if known, ok := errors.AsType[sarama.KError](err); ok {
		return fmt.Sprint("code ", int(known))
	}
	return err.Error()
}

func readFranzGo() {
	committed := kgo.FetchIsolationLevel(kgo.ReadCommitted())
	client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), committed))
	for {
		fetches := client.PollFetches(ctx)
		for _, record := range must(fetches.Records(), fetches.Err()) {
			fmt.Println(string(record.Key))
		}
	}
}

func writeFranzGo() {
	id := kgo.TransactionalID(topic)
	client := must(kgo.NewClient(kgo.SeedBrokers(brokers...), id, kgo.TransactionTimeout(timeout)))
	calls := map[string]func() error{
		"begin":  client.BeginTransaction,
		"commit": func() error { return client.EndTransaction(ctx, kgo.TryCommit) },
		"abort":  func() error { return client.EndTransaction(ctx, kgo.TryAbort) },
	}
	obey(calls, func(key string) error {
		return client.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(key)}).FirstErr()
	})
}

func readSarama() {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer := must(sarama.NewConsumer(brokers, config))
	for record := range must(consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)).Messages() {
		fmt.Println(string(record.Key))
	}
}

func writeSarama() {
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Transaction.ID = topic
	config.Producer.Transaction.Timeout = timeout
	producer := must(sarama.NewSyncProducer(brokers, config))
	calls := map[string]func() error{
		"begin":  producer.BeginTxn,
		"commit": producer.CommitTxn,
		"abort":  producer.AbortTxn,
	}
	obey(calls, func(key string) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key)})
		return err
	})
}

func readKafkaGo() {
	config := kafka.ReaderConfig{Brokers: brokers, Topic: topic, IsolationLevel: kafka.ReadCommitted}
	reader := kafka.NewReader(config)
	for {
		fmt.Println(string(must(reader.ReadMessage(ctx)).Key))
	}
}
