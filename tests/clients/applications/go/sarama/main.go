// The test application for Sarama: see ../../README.md.
package main

import (
	"context"
	"log"
	"sync"
	"time"

	"applications/journal"

	"github.com/IBM/sarama"
)

func newConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	if journal.Mistake != "latest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	switch journal.Mistake {
	case "defaults":
	case "weak-acks":
		config.Producer.RequiredAcks = sarama.WaitForLocal
	case "no-idempotence":
		config.Producer.RequiredAcks = sarama.WaitForAll
	case "no-retries":
		config.Producer.RequiredAcks, config.Producer.Retry.Max = sarama.WaitForAll, 0
	case "short-timeouts":
		config.Net.ReadTimeout = time.Second
		fallthrough
	default:
		config.Producer.RequiredAcks, config.Producer.Retry.Max = sarama.WaitForAll, 1000
		config.Producer.Idempotent, config.Net.MaxOpenRequests = true, 1
	}
	return config
}

func send(producer sarama.SyncProducer, topic string, key, value []byte) error {
	message := &sarama.ProducerMessage{Topic: topic, Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(value)}
	_, _, err := producer.SendMessage(message)
	return err
}

type handler func(sarama.ConsumerGroupSession, *sarama.ConsumerMessage)

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handle handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		journal.Note("processed", message.Key)
		handle(session, message)
	}
	return nil
}

// consume runs until the context ends.
func consume(running context.Context, name, topic string, handle handler) {
	config := newConfig()
	config.Consumer.Offsets.AutoCommit.Enable = journal.Shape != "transactions"
	group := journal.Must(sarama.NewConsumerGroup(journal.Brokers, name, config))
	defer group.Close()
	for running.Err() == nil {
		if err := group.Consume(running, []string{topic}, handle); err != nil {
			log.Print(err)
		}
	}
}

func produce() {
	producer := journal.Must(sarama.NewSyncProducer(journal.Brokers, newConfig()))
	journal.Produce(func(key []byte) error { return send(producer, "events", key, key) })
}

func mail() {
	running, stop := context.WithCancel(context.Background())
	onRecord := journal.Watchdog(stop)
	consume(running, "mailer", "events", func(session sarama.ConsumerGroupSession, message *sarama.ConsumerMessage) {
		session.MarkMessage(message, "")
		onRecord()
	})
}

func pipeline() {
	producer := journal.Must(sarama.NewSyncProducer(journal.Brokers, newConfig()))
	consume(context.Background(), "billing", "orders", func(session sarama.ConsumerGroupSession, order *sarama.ConsumerMessage) {
		if journal.Mistake == "commit-first" {
			session.MarkMessage(order, "")
		}
		if err := send(producer, "invoices", order.Key, []byte("billed")); err != nil {
			log.Fatal(err)
		}
		session.MarkMessage(order, "")
	})
}

func bill(producer sarama.SyncProducer, order *sarama.ConsumerMessage) error {
	err := producer.BeginTxn()
	if err == nil {
		err = send(producer, "invoices", order.Key, []byte("billed"))
	}
	if err == nil && journal.Mistake != "offsets-outside" {
		err = producer.AddMessageToTxn(order, "billing", nil)
	}
	if err == nil {
		err = producer.CommitTxn()
	}
	return err
}

// copyInTransactions returns after an error, so that new clients go on from the committed offsets.
func copyInTransactions() {
	config := newConfig()
	config.Producer.Transaction.ID = "billing"
	producer, err := sarama.NewSyncProducer(journal.Brokers, config)
	if err != nil {
		log.Print(err)
		return
	}
	defer producer.Close()
	var turn sync.Mutex
	running, stop := context.WithCancel(context.Background())
	defer stop()
	consume(running, "billing", "orders", func(session sarama.ConsumerGroupSession, order *sarama.ConsumerMessage) {
		turn.Lock()
		defer turn.Unlock()
		if running.Err() != nil {
			return
		}
		if err := bill(producer, order); err != nil {
			log.Print(err)
			stop()
		} else if journal.Mistake == "offsets-outside" {
			session.MarkMessage(order, "")
			session.Commit()
		}
	})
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
	case "transactions":
		for {
			copyInTransactions()
		}
	}
}
