package main

import (
	"log"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

// The bootstrap addresses. The topics exist, with one partition each.
type librdkafka string

func (servers librdkafka) sender(topic string, isFlood bool, acknowledged func()) (func([]byte), error) {
	settings := kafka.ConfigMap{
		"bootstrap.servers":         string(servers),
		"enable.idempotence":        true,
		"socket.nagle.disable":      true,
		"go.delivery.report.fields": "none",
		"go.events.channel.size":    10_000,
		"go.produce.channel.size":   1,
		"log_level":                 3,
	}
	if !isFlood {
		settings["linger.ms"] = 0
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
	return func(value []byte) {
		check(producer.Produce(&kafka.Message{TopicPartition: kafka.TopicPartition{Topic: &topic}, Value: value}, nil))
	}, nil
}

func (servers librdkafka) consume(topic string, delivered func()) error {
	consumer, err := kafka.NewConsumer(&kafka.ConfigMap{
		"bootstrap.servers":    string(servers),
		"group.id":             "unused",
		"enable.auto.commit":   false,
		"socket.nagle.disable": true,
	})
	if err != nil {
		return err
	}
	if err := consumer.Assign([]kafka.TopicPartition{{Topic: &topic, Offset: kafka.OffsetBeginning}}); err != nil {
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
