// Command hello produces a record and consumes it in a group.
//
//	hello BOOTSTRAP_SERVERS TOPIC
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: hello BOOTSTRAP_SERVERS TOPIC")
	}
	servers, topic := os.Args[1], os.Args[2]
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := produce(ctx, servers, topic); err != nil {
		log.Fatalf("cannot produce to %s: %v", topic, err)
	}
	if err := consume(ctx, servers, topic); err != nil {
		log.Fatalf("cannot consume from %s: %v", topic, err)
	}
}

func newClient(servers string, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(servers, ",")...),
		kgo.RequestTimeoutOverhead(2*time.Second),
		kgo.DialTimeout(5*time.Second),
		kgo.MetadataMinAge(time.Second),
	)...)
}

func produce(ctx context.Context, servers, topic string) error {
	// The producer is idempotent by default.
	client, err := newClient(servers,
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProduceRequestTimeout(3*time.Second),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	record, err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("hello")}).First()
	if err != nil {
		return err
	}
	fmt.Printf("produced %s at offset %d\n", record.Value, record.Offset)
	return nil
}

func consume(ctx context.Context, servers, topic string) error {
	// A new group starts at the earliest offset by default.
	client, err := newClient(servers,
		kgo.ConsumerGroup("hello"),
		kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(500*time.Millisecond),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	fetches := client.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		return err
	}
	for _, record := range fetches.Records() {
		fmt.Printf("consumed %s at offset %d\n", record.Value, record.Offset)
	}
	return client.CommitUncommittedOffsets(ctx)
}
