package main

import (
	"errors"
	"log"
	"time"

	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"
)

// The address of any node's stream listener.
type rabbitStreams string

func (server rabbitStreams) environment() (*stream.Environment, error) {
	options := stream.NewEnvironmentOptions().SetUri("rabbitmq-stream://guest:guest@" + string(server))
	// With 0 the kernel sizes the socket's buffers. The client's default is only 8 KiB.
	return stream.NewEnvironment(options.SetNoDelay(true).SetReadBuffer(0).SetWriteBuffer(0))
}

// The attempts fail until the nodes have formed their cluster.
func (server rabbitStreams) sender(name string, _ bool, acknowledged func()) (func([]byte), error) {
	var producer *stream.Producer
	err := retry(func() error {
		environment, err := server.environment()
		if err != nil {
			return err
		}
		producer, err = replicatedProducer(environment, name)
		if err != nil {
			environment.Close()
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	batches := producer.NotifyPublishConfirmation()
	go func() {
		for batch := range batches {
			for _, status := range batch {
				if !status.IsConfirmed() {
					log.Fatalf("a record of %s was not confirmed: %v", name, status.GetError())
				}
				acknowledged()
			}
		}
	}()
	return func(value []byte) { check(producer.Send(amqp.NewMessage(value))) }, nil
}

// A stream gets a replica on each node that has joined by then.
func replicatedProducer(environment *stream.Environment, name string) (*stream.Producer, error) {
	if err := environment.DeclareStream(name, nil); err != nil {
		return nil, err
	}
	if !hasAllReplicas(environment, name) {
		return nil, errors.Join(errors.New("the stream has too few replicas"), environment.DeleteStream(name))
	}
	return environment.NewProducer(name, stream.NewProducerOptions().SetConfirmationTimeOut(time.Minute))
}

// Replicas start a moment after their leader.
func hasAllReplicas(environment *stream.Environment, name string) bool {
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if members, err := environment.StreamMetaData(name); err == nil && len(members.Replicas) == 2 {
			return true
		}
	}
	return false
}

func (server rabbitStreams) consume(name string, delivered func()) error {
	environment, err := server.environment()
	if err != nil {
		return err
	}
	fromFirst := stream.NewConsumerOptions().SetOffset(stream.OffsetSpecification{}.First())
	// A credit pays for one chunk, which holds a single record here. The default is 10.
	fromFirst.SetInitialCredits(1000)
	_, err = environment.NewConsumer(name, func(stream.ConsumerContext, *amqp.Message) { delivered() }, fromFirst)
	return err
}
