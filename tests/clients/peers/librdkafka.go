package main

import (
	"log"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// The bootstrap addresses. The topics exist.
type librdkafka string

func (servers librdkafka) producer(lingerMs int, acknowledged func()) (*kafka.Producer, error) {
	settings := kafka.ConfigMap{
		"bootstrap.servers":         string(servers),
		"enable.idempotence":        true,
		"socket.nagle.disable":      true,
		"go.delivery.report.fields": "none",
		"go.events.channel.size":    10_000,
		"go.produce.channel.size":   1,
		"log_level":                 3,
		"linger.ms":                 lingerMs,
	}
	producer, err := kafka.NewProducer(&settings)
	if err != nil {
		return nil, err
	}
	go func() {
		for event := range producer.Events() {
			if report, ok := event.(*kafka.Message); ok {
				check(report.TopicPartition.Error)
				acknowledged()
			}
		}
	}()
	return producer, nil
}

func (servers librdkafka) sender(topic string, isFlood bool, acknowledged func()) (func([]byte), error) {
	lingerMs := 0
	if isFlood {
		lingerMs = 5
	}
	producer, err := servers.producer(lingerMs, acknowledged)
	return func(value []byte) {
		check(producer.Produce(&kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &topic}, Value: value}, nil))
	}, err
}

func (servers librdkafka) consumer(topic string, partitions int, from kafka.Offset, reportsEnds bool) (*kafka.Consumer, error) {
	consumer, err := kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers":    string(servers),
		"group.id":             "unused",
		"enable.auto.commit":   false,
		"socket.nagle.disable": true,
		"enable.partition.eof": reportsEnds,
		// By default a consumer with a full queue rests for a second.
		"fetch.queue.backoff.ms": 10,
	})
	if err != nil {
		return nil, err
	}
	all := make([]kafka.TopicPartition, partitions)
	for index := range all {
		all[index] = kafka.TopicPartition{Topic: &topic, Partition: int32(index), Offset: from}
	}
	return consumer, consumer.Assign(all)
}

func (servers librdkafka) consume(topic string, delivered func()) error {
	consumer, err := servers.consumer(topic, 1, kafka.OffsetBeginning, false)
	if err != nil {
		return err
	}
	go func() {
		for {
			switch event := consumer.Poll(1000).(type) {
			case *kafka.Message:
				delivered()
			case kafka.Error:
				log.Print(event)
			}
		}
	}()
	return nil
}
