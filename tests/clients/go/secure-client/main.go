// Command secure-client writes a record with franz-go and reads it back.
//
//	secure-client ADDRESS PROTOCOL MECHANISM SECRET
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	address, protocol, mechanism, secret := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	options := []kgo.Opt{kgo.SeedBrokers(address), kgo.ConsumeTopics("orders"), kgo.DefaultProduceTopic("orders")}
	if strings.HasSuffix(protocol, "SSL") {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile("ca.crt")))
		identity := must(tls.LoadX509KeyPair("alice.crt", "alice.key"))
		options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{identity}}))
	}
	logins := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: "alice", Pass: secret}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: "alice", Pass: secret}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: "alice", Pass: secret}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: secret}.AsMechanism(),
	}
	if mechanism != "" {
		options = append(options, kgo.SASL(logins[mechanism]))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	must(client.ProduceSync(ctx, kgo.StringRecord(protocol+mechanism)).First())
	for {
		fetches := client.PollFetches(ctx)
		for _, record := range must(fetches.Records(), fetches.Err()) {
			if string(record.Value) == protocol+mechanism {
				return
			}
		}
	}
}
