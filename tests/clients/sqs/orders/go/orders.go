// Sends and works off orders with AWS's SDK for Go. The arguments are the queues.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
)

const workers = 3

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func work(ctx context.Context, client *sqs.Client, name string, url *string) {
	for {
		poll := sqs.ReceiveMessageInput{QueueUrl: url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20}
		for _, message := range must(client.ReceiveMessage(ctx, &poll)).Messages {
			fmt.Println(name, *message.Body)
			deletion := sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: message.ReceiptHandle}
			must(client.DeleteMessage(ctx, &deletion))
		}
	}
}

func main() {
	ctx := context.Background()
	client := sqs.NewFromConfig(must(config.LoadDefaultConfig(ctx)))
	urls := map[string]*string{}
	for _, name := range os.Args[1:] {
		attributes := map[string]string{"VisibilityTimeout": "10"}
		if strings.HasSuffix(name, ".fifo") {
			attributes["FifoQueue"] = "true"
		}
		queue := sqs.CreateQueueInput{QueueName: aws.String(name), Attributes: attributes}
		urls[name] = must(client.CreateQueue(ctx, &queue)).QueueUrl
		for range workers {
			go work(ctx, client, name, urls[name])
		}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		for _, order := range words[1:] {
			message := sqs.SendMessageInput{QueueUrl: urls[words[0]], MessageBody: aws.String(order)}
			if strings.HasSuffix(words[0], ".fifo") {
				group, _, _ := strings.Cut(order, "-")
				message.MessageGroupId = aws.String(group)
				message.MessageDeduplicationId = aws.String(order)
			}
			must(client.SendMessage(ctx, &message))
		}
	}
}
