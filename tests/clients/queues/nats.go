package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const consumerName = "workers"

// A natsQueue is a stream with work-queue retention, and its pull consumer. Producers and workers
// connect to their leader, which saves a hop.
type natsQueue struct {
	name           string
	client         jetstream.JetStream
	consumerLeader string
}

type natsWorker struct {
	connection *nats.Conn
	messages   jetstream.MessagesContext
	current    jetstream.Msg
	// Holds an entry for each acknowledgement that is not confirmed yet.
	slots       chan struct{}
	unconfirmed sync.WaitGroup
}

func connectNATS(servers []string, queue string) (system, error) {
	client, err := openJetStream(servers[0])
	return &natsQueue{name: queue, client: client}, err
}

func openJetStream(server string) (jetstream.JetStream, error) {
	connection, err := nats.Connect(server, nats.NoReconnect(), nats.Timeout(time.Minute))
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// The consumer is replaced, or else the records that earlier workers held would stay locked. The
// attempts fail until the servers have elected their leaders.
func (n *natsQueue) prepare(ctx context.Context) error {
	var streamLeader string
	err := retry(func() error {
		stream, err := n.client.CreateStream(ctx, jetstream.StreamConfig{
			Name:      n.name,
			Retention: jetstream.WorkQueuePolicy,
			Storage:   jetstream.FileStorage,
			Replicas:  3,
		})
		if err != nil {
			return err
		}
		err = stream.DeleteConsumer(ctx, consumerName)
		if err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return err
		}
		consumer, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
			Durable:   consumerName,
			AckPolicy: jetstream.AckExplicitPolicy,
			// The default of 1,000 is less than 64 workers prefetch.
			MaxAckPending: -1,
		})
		if err != nil {
			return err
		}
		streamLeader = stream.CachedInfo().Cluster.Leader
		n.consumerLeader = consumer.CachedInfo().Cluster.Leader
		if streamLeader == "" || n.consumerLeader == "" {
			return fmt.Errorf("the stream %s or its consumer has no leader", n.name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.client.Conn().Close()
	n.client, err = openJetStream(address(streamLeader))
	return err
}

// Returns the address of a server, whose name is its port on loopback.
func address(server string) string { return "127.0.0.1:" + server }

func (n *natsQueue) backlog(ctx context.Context) (int64, error) {
	stream, err := n.client.Stream(ctx, n.name)
	if err != nil {
		return 0, err
	}
	return int64(stream.CachedInfo().State.Msgs), nil
}

func (n *natsQueue) removes() bool { return true }

func (n *natsQueue) produce(_ context.Context, count int64, value func() []byte) error {
	var unconfirmed []jetstream.PubAckFuture
	for sent := range count {
		confirmation, err := n.client.PublishAsync(n.name, value(), jetstream.WithStallWait(time.Minute))
		if err != nil {
			return err
		}
		unconfirmed = append(unconfirmed, confirmation)
		for len(unconfirmed) >= window || (sent == count-1 && len(unconfirmed) > 0) {
			select {
			case <-unconfirmed[0].Ok():
				unconfirmed = unconfirmed[1:]
			case err := <-unconfirmed[0].Err():
				return err
			}
		}
	}
	return nil
}

func (n *natsQueue) worker(ctx context.Context, prefetch int) (worker, error) {
	client, err := openJetStream(address(n.consumerLeader))
	if err != nil {
		return nil, err
	}
	consumer, err := client.Consumer(ctx, n.name, consumerName)
	if err != nil {
		return nil, err
	}
	messages, err := consumer.Messages(jetstream.PullMaxMessages(prefetch))
	slots := make(chan struct{}, prefetch)
	return &natsWorker{connection: client.Conn(), messages: messages, slots: slots}, err
}

func (w *natsWorker) receive(ctx context.Context) (err error) {
	w.current, err = w.messages.Next(jetstream.NextContext(ctx))
	return err
}

func (w *natsWorker) acknowledge(ctx context.Context) error {
	message := w.current
	if cap(w.slots) == 1 {
		return message.DoubleAck(ctx)
	}
	w.slots <- struct{}{}
	w.unconfirmed.Go(func() {
		check(message.DoubleAck(ctx))
		<-w.slots
	})
	return nil
}

func (w *natsWorker) flush(context.Context) error {
	w.unconfirmed.Wait()
	return nil
}

func (w *natsWorker) close() {
	w.messages.Stop()
	w.connection.Close()
}
