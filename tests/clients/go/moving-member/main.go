// Command moving-member is the franz-go application of tests/compatibility/mirror_groups.py, which describes it.
//
//	moving-member ADDRESS NAME TOPIC COUNT [CA_FILE USER PASSWORD] <VALUES
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	name, topic, count := os.Args[2], os.Args[3], must(strconv.Atoi(os.Args[4]))
	options := []kgo.Opt{kgo.SeedBrokers(os.Args[1])}
	if len(os.Args) > 5 {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile(os.Args[5])))
		login := scram.Auth{User: os.Args[6], Pass: os.Args[7]}.AsSha512Mechanism()
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(login))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Minute)
	defer cancel()
	produce(ctx, options, name, topic, strings.Fields(string(must(io.ReadAll(os.Stdin)))))
	consume(ctx, options, name, topic, count)
}

func produce(ctx context.Context, options []kgo.Opt, name, topic string, values []string) {
	client := must(kgo.NewClient(append(options, kgo.TransactionalID(name))...))
	defer client.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		check(client.BeginTransaction())
		for _, value := range values {
			check(client.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value)}).FirstErr())
		}
		check(client.EndTransaction(ctx, end))
	}
}

func consume(ctx context.Context, options []kgo.Opt, name, topic string, count int) {
	member := []kgo.Opt{
		kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}
	client := must(kgo.NewClient(append(options, member...)...))
	defer client.Close()
	var records []*kgo.Record
	for len(records) < count {
		fetches := client.PollRecords(ctx, count-len(records))
		records = append(records, must(fetches.Records(), fetches.Err())...)
	}
	check(client.CommitRecords(ctx, records...))
	for _, record := range records {
		fmt.Println(record.Partition, record.Offset, string(record.Value))
	}
}
