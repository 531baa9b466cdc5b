// The test application for kafka-go: see ../../README.md. The library has neither idempotence nor transactions.
package main

import (
	"context"
	"log"
	"time"

	"applications/journal"

	"github.com/segmentio/kafka-go"
)

func newWriter(topic string) *kafka.Writer {
	// The default BatchTimeout would delay each record by a second.
	writer := &kafka.Writer{Addr: kafka.TCP(journal.Brokers...), Topic: topic, BatchTimeout: time.Millisecond}
	switch journal.Mistake {
	case "defaults":
	case "weak-acks":
		writer.RequiredAcks = kafka.RequireOne
	case "no-retries":
		writer.RequiredAcks, writer.MaxAttempts = kafka.RequireAll, 1
	case "short-timeouts":
		writer.WriteTimeout, writer.ReadTimeout = time.Second, time.Second
		writer.Transport = &kafka.Transport{MetadataTTL: 500 * time.Millisecond, DialTimeout: 500 * time.Millisecond}
		fallthrough
	default:
		writer.RequiredAcks, writer.MaxAttempts = kafka.RequireAll, 100
	}
	return writer
}

func newReader(group, topic string) *kafka.Reader {
	config := kafka.ReaderConfig{Brokers: journal.Brokers, GroupID: group, Topic: topic, MaxWait: 500 * time.Millisecond}
	if journal.Mistake == "latest" {
		config.StartOffset = kafka.LastOffset
	}
	return kafka.NewReader(config)
}

// write repeats what the Writer does not retry, such as a failed metadata request.
func write(writer *kafka.Writer, message kafka.Message) error {
	for {
		err := writer.WriteMessages(context.Background(), message)
		if err == nil || writer.MaxAttempts <= 1 {
			return err
		}
		log.Print(err)
		time.Sleep(100 * time.Millisecond)
	}
}

func produce() {
	writer := newWriter("events")
	journal.Produce(func(key []byte) error { return write(writer, kafka.Message{Key: key, Value: key}) })
}

func mail() {
	reader := newReader("mailer", "events")
	defer reader.Close()
	running, stop := context.WithCancel(context.Background())
	onRecord := journal.Watchdog(stop)
	for running.Err() == nil {
		if message, err := reader.ReadMessage(running); err == nil {
			journal.Note("processed", message.Key)
			onRecord()
		}
	}
}

func pipeline() {
	reader, writer := newReader("billing", "orders"), newWriter("invoices")
	commit := func(order kafka.Message) {
		if err := reader.CommitMessages(context.Background(), order); err != nil {
			log.Print(err)
		}
	}
	for {
		order, err := reader.FetchMessage(context.Background())
		if err != nil {
			log.Print(err)
			continue
		}
		journal.Note("processed", order.Key)
		if journal.Mistake == "commit-first" {
			commit(order)
		}
		if err := write(writer, kafka.Message{Key: order.Key, Value: []byte("billed")}); err != nil {
			log.Fatal(err)
		}
		if journal.Mistake != "commit-first" {
			commit(order)
		}
	}
}

func main() {
	switch journal.Shape {
	case "producer":
		produce()
	case "mailer":
		go mail()
		produce()
	case "pipeline":
		pipeline()
	}
}
