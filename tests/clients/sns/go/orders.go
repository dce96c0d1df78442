// Runs the order service with AWS's SDK for Go.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	snstypes "github.com/aws/aws-sdk-go-v2/service/sns/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

const policy = `{"Version": "2012-10-17", "Statement": [{
	"Effect": "Allow", "Principal": {"Service": "sns.amazonaws.com"}, "Action": "sqs:SendMessage",
	"Resource": %q, "Condition": {"ArnEquals": {"aws:SourceArn": %q}}}]}`

var (
	subscriptions = map[string]map[string]string{
		"shop-inventory": {"RawMessageDelivery": "true"},
		"shop-payment":   {},
		"shop-shipping": {
			"RawMessageDelivery": "true",
			"FilterPolicy":       `{"delivery": ["parcel"], "cents": [{"numeric": [">=", 1000]}]}`,
		},
	}
	ctx    = context.Background()
	cloud  = must(config.LoadDefaultConfig(ctx))
	topics = sns.NewFromConfig(cloud)
	queues = sqs.NewFromConfig(cloud)
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func flagIfFifo(name, attribute string) map[string]string {
	if strings.HasSuffix(name, ".fifo") {
		return map[string]string{attribute: "true"}
	}
	return nil
}

func subscribe(topic *string, name string, attributes map[string]string) *string {
	queue := sqs.CreateQueueInput{QueueName: &name, Attributes: flagIfFifo(name, "FifoQueue")}
	url := must(queues.CreateQueue(ctx, &queue)).QueueUrl
	arn := must(queues.GetQueueAttributes(ctx, &sqs.GetQueueAttributesInput{
		QueueUrl: url, AttributeNames: []sqstypes.QueueAttributeName{"QueueArn"},
	})).Attributes["QueueArn"]
	must(queues.SetQueueAttributes(ctx, &sqs.SetQueueAttributesInput{
		QueueUrl: url, Attributes: map[string]string{"Policy": fmt.Sprintf(policy, arn, *topic)},
	}))
	must(topics.Subscribe(ctx, &sns.SubscribeInput{
		TopicArn: topic, Protocol: aws.String("sqs"), Endpoint: &arn, Attributes: attributes,
	}))
	return url
}

func report(name string, message sqstypes.Message) {
	if !strings.HasPrefix(name, "shop-payment") {
		all := message.MessageAttributes
		fmt.Println(name, *all["delivery"].StringValue, *all["cents"].StringValue, *message.Body)
		return
	}
	var envelope struct {
		Message           string
		MessageAttributes map[string]struct{ Value string }
	}
	if err := json.Unmarshal([]byte(*message.Body), &envelope); err != nil {
		log.Fatal(err)
	}
	all := envelope.MessageAttributes
	fmt.Println(name, all["delivery"].Value, all["cents"].Value, envelope.Message)
}

func work(name string, url *string) {
	poll := sqs.ReceiveMessageInput{
		QueueUrl: url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
	}
	for {
		for _, message := range must(queues.ReceiveMessage(ctx, &poll)).Messages {
			report(name, message)
			deletion := sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: message.ReceiptHandle}
			must(queues.DeleteMessage(ctx, &deletion))
		}
	}
}

func main() {
	arns := map[string]*string{}
	for _, suffix := range []string{"", ".fifo"} {
		name := "order-placed" + suffix
		topic := sns.CreateTopicInput{Name: &name, Attributes: flagIfFifo(name, "FifoTopic")}
		arns[name] = must(topics.CreateTopic(ctx, &topic)).TopicArn
		for service, attributes := range subscriptions {
			go work(service+suffix, subscribe(arns[name], service+suffix, attributes))
		}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.SplitN(lines.Text(), " ", 6)
		topic, customer, id, delivery, cents, body := words[0], words[1], words[2], words[3], words[4], words[5]
		order := sns.PublishInput{
			TopicArn: arns[topic], Subject: aws.String("OrderPlaced"), Message: &body,
			MessageAttributes: map[string]snstypes.MessageAttributeValue{
				"delivery": {DataType: aws.String("String"), StringValue: &delivery},
				"cents":    {DataType: aws.String("Number"), StringValue: &cents},
			},
		}
		if strings.HasSuffix(topic, ".fifo") {
			order.MessageGroupId, order.MessageDeduplicationId = &customer, &id
		}
		must(topics.Publish(ctx, &order))
	}
}
