package main

import (
	"encoding/binary"
	"flag"
	"log"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
)

var (
	partitions = flag.Int("partitions", 0, "send keyed records to the topic --log, which has this many partitions")
	rate       = flag.Int("rate", 0, "the keyed records a second of all senders; 0 floods")
	lingerMs   = flag.Int("linger-ms", 5, "linger.ms of the keyed senders")
	readFrom   = flag.String("read", "", "beginning or end: a consumer reads the keyed records from there")
)

// Sends records with different keys. A consumer from the end times each record. One from the
// beginning starts with the load, which then lasts until it has caught up in every partition.
func keyed(servers librdkafka, topic string, senders, window int, duration time.Duration) (figures result) {
	var open sync.WaitGroup
	room, value := make(chan struct{}, window), randomValue()
	producers := make([]*kafka.Producer, senders)
	send := func(number int, partition int32, stamp int64) {
		room <- struct{}{}
		open.Add(1)
		binary.BigEndian.PutUint64(value, uint64(stamp))
		check(producers[number%senders].Produce(&kafka.Message{
			TopicPartition: kafka.TopicPartition{Topic: &topic, Partition: partition},
			Key:            []byte(strconv.Itoa(number)),
			Value:          value,
		}, nil))
	}
	for index := range producers {
		var err error
		producers[index], err = servers.producer(*lingerMs, func() { <-room; open.Done() })
		check(err)
	}
	for number := range max(*partitions, 3*senders) {
		send(number, int32(number%*partitions), 0)
	}
	open.Wait()

	caughtUp, delivered := make(chan int64, 1), make(chan float64, 1<<22)
	if *readFrom == "end" {
		go servers.follow(topic, kafka.OffsetEnd, caughtUp, delivered)
		<-caughtUp
	}
	awaitStart()
	if *readFrom == "beginning" {
		go servers.follow(topic, kafka.OffsetBeginning, caughtUp, nil)
		duration = time.Hour
	}
	began := time.Now()
	for ; time.Since(began) < duration && len(caughtUp) == 0; figures.Records++ {
		if *rate > 0 {
			sleepUntil(began.Add(time.Duration(figures.Records) * time.Second / time.Duration(*rate)))
		}
		send(int(figures.Records), kafka.PartitionAny, time.Now().UnixNano())
	}
	open.Wait()
	switch *readFrom {
	case "beginning":
		figures.Records = <-caughtUp
	case "end":
		for range figures.Records {
			figures.DeliveredMs = append(figures.DeliveredMs, <-delivered)
		}
	}
	return figures
}

// Reads all partitions. Reports its count once each has reached its end, and each record's age.
func (servers librdkafka) follow(topic string, from kafka.Offset, caughtUp chan int64, agesMs chan float64) {
	consumer, err := servers.consumer(topic, *partitions, from, true)
	check(err)
	count, ended := int64(0), map[int32]bool{}
	for {
		switch event := consumer.Poll(1000).(type) {
		case *kafka.Message:
			count++
			if agesMs != nil {
				agesMs <- float64(time.Now().UnixNano()-int64(binary.BigEndian.Uint64(event.Value))) / 1e6
			}
		case kafka.PartitionEOF:
			if !ended[event.Partition] && len(ended)+1 == *partitions {
				caughtUp <- count
			}
			ended[event.Partition] = true
		case kafka.Error:
			log.Print(event)
		}
	}
}

// The runtime's timers are too coarse for this.
func sleepUntil(due time.Time) {
	for time.Now().Before(due) {
		pause := syscall.NsecToTimespec(int64(time.Until(due)))
		_ = syscall.Nanosleep(&pause, nil)
	}
}
