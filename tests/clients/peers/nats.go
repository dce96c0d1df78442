package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The address of any server.
type jetStream string

// The attempts fail until the servers have elected their leaders.
func (server jetStream) atLeader(name string, options ...jetstream.JetStreamOpt) (jetstream.JetStream, error) {
	anyServer, err := openJetStream(string(server))
	if err != nil {
		return nil, err
	}
	defer anyServer.Conn().Close()
	var leader string
	err = retry(func() error {
		config := jetstream.StreamConfig{Name: name, Storage: jetstream.FileStorage, Replicas: 3}
		stream, err := anyServer.CreateStream(context.Background(), config)
		if err != nil {
			return err
		}
		if leader = stream.CachedInfo().Cluster.Leader; leader == "" {
			return fmt.Errorf("the stream %s has no leader", name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	// A server's name is its port on loopback.
	return openJetStream("127.0.0.1:"+leader, options...)
}

func openJetStream(server string, options ...jetstream.JetStreamOpt) (jetstream.JetStream, error) {
	connection, err := nats.Connect(server, nats.NoReconnect(), nats.Timeout(time.Minute))
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection, options...)
}

func (server jetStream) sender(name string, _ bool, acknowledged func()) (func([]byte), error) {
	leader, err := server.atLeader(name,
		jetstream.WithPublishAsyncMaxPending(10_000),
		jetstream.WithPublishAsyncAckHandler(func(jetstream.JetStream, *nats.Msg, *jetstream.PubAck) { acknowledged() }),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { check(err) }))
	return func(value []byte) {
		_, err := leader.PublishAsync(name, value)
		check(err)
	}, err
}

// An ordered consumer has no acknowledgements and no replicated state, like a reader of a log.
func (server jetStream) consume(name string, delivered func()) error {
	leader, err := server.atLeader(name)
	if err != nil {
		return err
	}
	consumer, err := leader.OrderedConsumer(context.Background(), name, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return err
	}
	_, err = consumer.Consume(func(jetstream.Msg) { delivered() })
	return err
}
