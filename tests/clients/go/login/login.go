// Logs in to a secure cluster with franz-go or sarama: login LIBRARY PLAN
// tests/src/kafka/login.rs describes the plan and the output.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/xdg-go/scram"
)

const timeout = time.Minute

type attempt struct {
	Name, Bootstrap, CA, Mechanism, User, Password, Cert, Key, Topic, Group string
	Writes                                                                  bool
	DurationMs                                                              int `json:"duration_ms"`
}

func main() {
	run := map[string]func(attempt) error{"franz-go": withFranzGo, "sarama": withSarama}[os.Args[1]]
	var attempts []attempt
	if err := json.Unmarshal(must(os.ReadFile(os.Args[2])), &attempts); err != nil {
		log.Fatal(err)
	}
	var all sync.WaitGroup
	for _, one := range attempts {
		all.Go(func() {
			if err := run(one); err != nil {
				fmt.Println(one.Name, strings.ReplaceAll(err.Error(), "\n", " "))
			} else {
				fmt.Println(one.Name, "done")
			}
		})
	}
	all.Wait()
}

func (a attempt) tls() *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(a.CA)))
	if a.Cert != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(a.Cert, a.Key))}
	}
	return config
}

// Sends filler records for the attempt's duration, and then the attempt's name.
func (a attempt) write(send func(value string) error) error {
	end := time.Now().Add(time.Duration(a.DurationMs) * time.Millisecond)
	for time.Now().Before(end) {
		if err := send("filler"); err != nil {
			return err
		}
	}
	return send(a.Name)
}

func withFranzGo(a attempt) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(a.Bootstrap, ",")...), kgo.DialTLSConfig(a.tls()),
	}
	login := franzscram.Auth{User: a.User, Pass: a.Password}
	switch a.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: a.User, Pass: a.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(login.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(login.AsSha512Mechanism()))
	}
	if a.Writes {
		producer := must(kgo.NewClient(options...))
		defer producer.Close()
		// A producer retries a refused login until its records time out. Ping returns the error.
		if err := producer.Ping(ctx); err != nil {
			return err
		}
		err := a.write(func(value string) error {
			return producer.ProduceSync(ctx, &kgo.Record{Topic: a.Topic, Value: []byte(value)}).FirstErr()
		})
		if err != nil {
			return err
		}
	}
	if a.Group == "" {
		return nil
	}
	options = append(options, kgo.ConsumerGroup(a.Group), kgo.ConsumeTopics(a.Topic))
	consumer := must(kgo.NewClient(options...))
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			if string(record.Value) == a.Name {
				return consumer.CommitRecords(ctx, record)
			}
		}
	}
}

func withSarama(a attempt) error {
	config := sarama.NewConfig()
	config.Net.TLS.Enable, config.Net.TLS.Config = true, a.tls()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Return.Errors = true
	if a.Mechanism != "" {
		sasl := &config.Net.SASL
		sasl.Enable, sasl.User, sasl.Password = true, a.User, a.Password
		sasl.Mechanism = sarama.SASLMechanism(a.Mechanism)
		hash := map[string]scram.HashGeneratorFcn{
			"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512,
		}[a.Mechanism]
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{hash: hash} }
	}
	brokers := strings.Split(a.Bootstrap, ",")
	if a.Writes {
		producer, err := sarama.NewSyncProducer(brokers, config)
		if err != nil {
			return err
		}
		defer producer.Close()
		err = a.write(func(value string) error {
			message := &sarama.ProducerMessage{Topic: a.Topic, Value: sarama.StringEncoder(value)}
			_, _, err := producer.SendMessage(message)
			return err
		})
		if err != nil {
			return err
		}
	}
	if a.Group == "" {
		return nil
	}
	group, err := sarama.NewConsumerGroup(brokers, a.Group, config)
	if err != nil {
		return err
	}
	defer group.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	ended := make(chan error, 2)
	go func() {
		err := group.Consume(ctx, []string{a.Topic}, member{a.Name, ended})
		ended <- fmt.Errorf("the session ended: %w", err)
	}()
	select {
	case err = <-ended:
	case err = <-group.Errors():
	}
	return err
}

// A member of sarama's groups, which commits the wanted record and then reports success.
type member struct {
	wanted string
	ended  chan<- error
}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(group sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		if string(message.Value) == m.wanted {
			group.MarkMessage(message, "")
			group.Commit()
			m.ended <- nil
		}
	}
	return nil
}

// Sarama leaves SCRAM to its users, and recommends this library.
type scramClient struct {
	hash scram.HashGeneratorFcn
	*scram.ClientConversation
}

func (c *scramClient) Begin(user, password, authorization string) error {
	client, err := c.hash.NewClient(user, password, authorization)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}
