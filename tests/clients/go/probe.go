// The probe of `cargo xtask measure kills` for franz-go, sarama and kafka-go.
// proving/src/bin/measure/kills/probe.rs describes its arguments and output.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const shortBackoff = 100 * time.Millisecond

var value = []byte("probe")

// A sender writes one record and waits for its acknowledgement.
type sender func(partition int32) error

func main() {
	libraries := map[string]func(brokers []string, topic string, tuned bool) sender{
		"franz-go": withFranzGo,
		"sarama":   withSarama,
		"kafka-go": withKafkaGo,
	}
	send := libraries[os.Args[1]](strings.Split(os.Args[2], ","), os.Args[3], os.Args[6] == "tuned")
	pause := must(time.ParseDuration(os.Args[5] + "ms"))
	for partition := range int32(must(strconv.Atoi(os.Args[4]))) {
		go func() {
			for {
				sent := time.Now().UnixMilli()
				if err := send(partition); err != nil {
					log.Print(err)
				} else {
					fmt.Println(partition, sent, time.Now().UnixMilli())
				}
				time.Sleep(pause)
			}
		}()
	}
	select {}
}

func withFranzGo(brokers []string, topic string, tuned bool) sender {
	options := []kgo.Opt{kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if tuned {
		backoff := func(int) time.Duration { return shortBackoff }
		options = append(options, kgo.MetadataMinAge(shortBackoff), kgo.RetryBackoffFn(backoff))
	}
	client := must(kgo.NewClient(options...))
	return func(partition int32) error {
		record := &kgo.Record{Topic: topic, Partition: partition, Value: value}
		return client.ProduceSync(context.Background(), record).FirstErr()
	}
}

func withSarama(brokers []string, topic string, tuned bool) sender {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	if tuned {
		config.Metadata.Retry.Backoff = shortBackoff
	}
	producer := must(sarama.NewSyncProducer(brokers, config))
	return func(partition int32) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic: topic, Partition: partition, Value: sarama.ByteEncoder(value),
		})
		return err
	}
}

func withKafkaGo(brokers []string, topic string, tuned bool) sender {
	manual := func(message kafka.Message, _ ...int) int { return message.Partition }
	writer := &kafka.Writer{
		Addr:         kafka.TCP(brokers...),
		Topic:        topic,
		RequiredAcks: kafka.RequireAll,
		Balancer:     kafka.BalancerFunc(manual),
		// By default every record waits a second for its batch to fill.
		BatchSize: 1,
	}
	if tuned {
		writer.Transport = &kafka.Transport{MetadataTTL: 250 * time.Millisecond}
		writer.WriteBackoffMax = shortBackoff
	}
	return func(partition int32) error {
		message := kafka.Message{Partition: int(partition), Value: value}
		return writer.WriteMessages(context.Background(), message)
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
