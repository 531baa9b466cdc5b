// exchange VALUE: starts a broker with Testcontainers, writes a record and reads it back.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

const topic = "greetings"

func main() {
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(value string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	start := time.Now()
	container, err := kafka.Run(ctx, "janus")
	defer func() {
		err = errors.Join(err, testcontainers.TerminateContainer(container, testcontainers.StopTimeout(0)))
	}()
	if err != nil {
		return err
	}
	fmt.Printf("ready in %d ms\n", time.Since(start).Milliseconds())
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	if err := exchange(ctx, brokers, value); err != nil {
		return err
	}
	logs, err := container.Logs(ctx)
	if err != nil {
		return err
	}
	_, err = io.Copy(os.Stdout, logs)
	return errors.Join(err, logs.Close())
}

func exchange(ctx context.Context, brokers []string, value string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("readers"), kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr(); err != nil {
		return err
	}
	fetches := client.PollRecords(ctx, 1)
	fetches.EachRecord(func(record *kgo.Record) { fmt.Printf("received %s\n", record.Value) })
	return fetches.Err()
}
