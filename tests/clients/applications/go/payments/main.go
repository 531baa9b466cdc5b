// Produces payments. The mistake: acks=1. The argument "corrected" fixes it.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Getenv("BOOTSTRAP_SERVERS"), ",")...)}
	if os.Args[1] != "corrected" {
		options = append(options, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	for number := 0; ; number++ {
		record := &kgo.Record{Topic: "payments", Key: []byte(strconv.Itoa(number)), Value: []byte("paid")}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			if err != nil {
				log.Fatal(err)
			}
		})
		time.Sleep(10 * time.Millisecond)
	}
}
