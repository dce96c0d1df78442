package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka hands out whole batches, so two of them make a prefetch of 100.
const batchRecords = 50

// A kafka is a topic, and a new share group that starts at its first record.
type kafka struct {
	servers      []string
	topic, group string
	client       *kgo.Client
}

type kafkaWorker struct {
	client   *kgo.Client
	prefetch int
	fetched  []*kgo.Record
	current  *kgo.Record
}

func connectKafka(servers []string, topic string, recordBytes int) (system, error) {
	// The headers of a record and of a batch.
	batchBytes := batchRecords*(recordBytes+10) + 200
	client, err := kgo.NewClient(
		kgo.SeedBrokers(servers...),
		kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(batchBytes)),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(window),
	)
	return &kafka{servers, topic, fmt.Sprint(topic, "-", time.Now().UnixNano()), client}, err
}

func (k *kafka) prepare(ctx context.Context) error {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: k.group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
		},
	}}
	response, err := request.RequestWith(ctx, k.client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Resources[0].ErrorCode)
}

func (k *kafka) backlog(ctx context.Context) (int64, error) {
	describe := kmsg.NewPtrMetadataRequest()
	describe.Topics = []kmsg.MetadataRequestTopic{{Topic: &k.topic}}
	metadata, err := describe.RequestWith(ctx, k.client)
	if err != nil {
		return 0, err
	}
	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: k.topic}}
	for _, partition := range metadata.Topics[0].Partitions {
		end := kmsg.NewListOffsetsRequestTopicPartition()
		end.Partition, end.Timestamp = partition.Partition, -1
		list.Topics[0].Partitions = append(list.Topics[0].Partitions, end)
	}
	ends, err := list.RequestWith(ctx, k.client)
	if err != nil {
		return 0, err
	}
	var records int64
	for _, topic := range ends.Topics {
		for _, partition := range topic.Partitions {
			records += partition.Offset
			err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
		}
	}
	return records, err
}

func (k *kafka) removes() bool { return false }

func (k *kafka) produce(ctx context.Context, count int64, value func() []byte) error {
	var unconfirmed sync.WaitGroup
	for range count {
		unconfirmed.Add(1)
		k.client.Produce(ctx, kgo.SliceRecord(value()), func(_ *kgo.Record, err error) {
			check(err)
			unconfirmed.Done()
		})
	}
	unconfirmed.Wait()
	return nil
}

func (k *kafka) worker(_ context.Context, prefetch int) (worker, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(k.servers...),
		kgo.ConsumeTopics(k.topic),
		kgo.ShareGroup(k.group),
		kgo.ShareMaxRecords(int32(prefetch)),
		// The default of Java's client.
		kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			check(results.Error())
		}),
	}
	if prefetch < batchRecords {
		options = append(options, kgo.ShareMaxRecordsStrict())
	}
	client, err := kgo.NewClient(options...)
	return &kafkaWorker{client: client, prefetch: prefetch}, err
}

func (w *kafkaWorker) receive(ctx context.Context) error {
	for len(w.fetched) == 0 {
		fetches := w.client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		w.fetched = fetches.Records()
	}
	w.current, w.fetched = w.fetched[0], w.fetched[1:]
	return nil
}

// The client sends acknowledgements with its next fetch.
func (w *kafkaWorker) acknowledge(ctx context.Context) error {
	w.current.Ack(kgo.AckAccept)
	if w.prefetch == 1 {
		return w.flush(ctx)
	}
	return nil
}

func (w *kafkaWorker) flush(ctx context.Context) error { return w.client.FlushAcks(ctx) }

func (w *kafkaWorker) close() { w.client.Close() }
