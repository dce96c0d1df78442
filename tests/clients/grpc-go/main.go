// A member of a consumer group, with nothing but gRPC and the .proto files.
//
//	sh generate.sh ../../../proto
//	go run -mod=mod . 127.0.0.1:7171 shipping orders
//
// It prints each record's value until its standard input ends. A value that begins with "hold"
// stands for slow work, which lasts until the next line of input.
package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	v1 "tidelog/v1"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: member HOST:PORT GROUP TOPIC")
		os.Exit(2)
	}
	ctx, stop := context.WithCancel(context.Background())
	lines := make(chan struct{}, 64)
	go func() {
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			lines <- struct{}{}
		}
		stop()
		close(lines)
	}()
	cluster := NewCluster(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	defer cluster.Close()
	err := Consume(ctx, cluster, os.Args[2], os.Args[3], func(_ uint32, record *v1.Record) error {
		_, err := fmt.Printf("%s\n", record.Value)
		if bytes.HasPrefix(record.Value, []byte("hold")) {
			<-lines
		}
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
}
