// Package journal has the arguments of a test application, and records what it sent, was told and processed.
package journal

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

var (
	Shape, Mistake = os.Args[1], os.Args[2]
	Brokers        = strings.Split(os.Getenv("BOOTSTRAP_SERVERS"), ",")
	file           = Must(os.OpenFile(os.Getenv("JANUS_LAB_DIR")+"/journal", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644))
)

// Must ends the program on an error.
func Must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Note appends a line to the journal.
func Note(what string, key []byte) {
	Must(fmt.Fprintf(file, "%s %s %d\n", what, key, time.Now().UnixMilli()))
}

// Produce sends new keys forever, one after the other.
func Produce(send func(key []byte) error) {
	for number := 0; ; number++ {
		key := fmt.Appendf(nil, "%d-%d", os.Getpid(), number)
		Note("sent", key)
		if send(key) == nil {
			Note("acked", key)
		} else {
			Note("failed", key)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Watchdog returns the function that a mailer calls for each record. With the mistake "gives-up", stop is called when
// no record has come for 2 s.
func Watchdog(stop func()) func() {
	timer := time.AfterFunc(time.Hour, stop)
	return func() {
		if Mistake == "gives-up" {
			timer.Reset(2 * time.Second)
		}
	}
}
