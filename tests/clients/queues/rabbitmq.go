package main

import (
	"context"
	"errors"

	amqp "github.com/rabbitmq/amqp091-go"
)

const consumerTag = "worker"

// A rabbitMQ is a quorum queue. The node that declares it becomes its leader, and all clients
// connect to that node, which saves a hop.
type rabbitMQ struct {
	url, queue string
	channel    *amqp.Channel
}

type rabbitWorker struct {
	connection *amqp.Connection
	channel    *amqp.Channel
	deliveries <-chan amqp.Delivery
	current    amqp.Delivery
}

func connectRabbitMQ(servers []string, queue string) (system, error) {
	url := "amqp://" + servers[0]
	_, channel, err := openChannel(url)
	if err != nil {
		return nil, err
	}
	return &rabbitMQ{url, queue, channel}, channel.Confirm(false)
}

func openChannel(url string) (*amqp.Connection, *amqp.Channel, error) {
	connection, err := amqp.Dial(url)
	if err != nil {
		return nil, nil, err
	}
	channel, err := connection.Channel()
	return connection, channel, err
}

func (r *rabbitMQ) prepare(ctx context.Context) error {
	_, err := r.backlog(ctx)
	return err
}

func (r *rabbitMQ) backlog(context.Context) (int64, error) {
	arguments := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
	queue, err := r.channel.QueueDeclare(r.queue, true, false, false, false, arguments)
	return int64(queue.Messages), err
}

func (r *rabbitMQ) removes() bool { return true }

func (r *rabbitMQ) produce(_ context.Context, count int64, value func() []byte) error {
	var unconfirmed []*amqp.DeferredConfirmation
	for sent := range count {
		message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: value()}
		confirmation, err := r.channel.PublishWithDeferredConfirm("", r.queue, false, false, message)
		if err != nil {
			return err
		}
		unconfirmed = append(unconfirmed, confirmation)
		for len(unconfirmed) >= window || (sent == count-1 && len(unconfirmed) > 0) {
			if !unconfirmed[0].Wait() {
				return errors.New("RabbitMQ refused a record")
			}
			unconfirmed = unconfirmed[1:]
		}
	}
	return nil
}

func (r *rabbitMQ) worker(_ context.Context, prefetch int) (worker, error) {
	connection, channel, err := openChannel(r.url)
	if err != nil {
		return nil, err
	}
	if err := channel.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	deliveries, err := channel.Consume(r.queue, consumerTag, false, false, false, false, nil)
	return &rabbitWorker{connection: connection, channel: channel, deliveries: deliveries}, err
}

func (w *rabbitWorker) receive(ctx context.Context) error {
	select {
	case delivery, isOpen := <-w.deliveries:
		if !isOpen {
			return errors.New("RabbitMQ closed a worker's channel")
		}
		w.current = delivery
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (w *rabbitWorker) acknowledge(context.Context) error { return w.current.Ack(false) }

// AMQP has no response to an acknowledgement. A cancel has one, and follows them into the queue.
// Without it, the last acknowledgements are lost when the connection closes.
func (w *rabbitWorker) flush(context.Context) error { return w.channel.Cancel(consumerTag, false) }

func (w *rabbitWorker) close() { check(w.connection.Close()) }
