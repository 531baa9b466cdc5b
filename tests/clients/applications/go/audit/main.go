// Prints every order. The mistake: auto.offset.reset=latest. The argument "corrected" fixes it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	reset := kgo.NewOffset().AtEnd()
	if os.Args[1] == "corrected" {
		reset = kgo.NewOffset().AtStart()
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("BOOTSTRAP_SERVERS"), ",")...),
		kgo.ConsumeTopics("orders"),
		kgo.ConsumerGroup("audit"),
		kgo.InstanceID("audit-1"),
		kgo.ConsumeResetOffset(reset),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			fmt.Println(string(record.Value))
		})
	}
}
