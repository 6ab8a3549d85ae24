// Command bench measures acknowledged messages per second to one room, as `tigerchat bench` does.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tigerchat"
	"tigerchat/filestore"
)

var (
	edge     = flag.String("edge", "ws://127.0.0.1:7878", "the edge; TIGERCHAT_TOKEN has the token, unless it runs in dev mode")
	duration = flag.Duration("duration", 3*time.Second, "the length of a run")
	runs     = flag.Int("runs", 3, "runs for each pipeline depth; the median is shown")
	size     = flag.Int("size", 100, "the size of a body, in bytes")
	folder   = flag.String("outbox", "", "a folder for a durable outbox; without it, the outbox is in memory")
)

func main() {
	flag.Parse()
	if *runs < 1 || *size < 2 || *duration <= 0 {
		log.Fatal("-runs must be at least 1, -size at least 2, and -duration above zero")
	}
	for _, pipeline := range []int{1, 64, 1024} {
		rates := make([]float64, *runs)
		for run := range rates {
			var err error
			if rates[run], err = measure(pipeline); err != nil {
				log.Fatal(err)
			}
		}
		slices.Sort(rates)
		fmt.Printf("pipeline %4d: %6.0f messages/s\n", pipeline, rates[len(rates)/2])
	}
}

func measure(pipeline int) (float64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), *duration+time.Minute)
	defer cancel()
	room := fmt.Sprint("bench-", time.Now().UnixNano())
	token := tigerchat.StaticToken(cmp.Or(os.Getenv("TIGERCHAT_TOKEN"), "demo:bench"))
	config := tigerchat.Config{Edges: []string{*edge}, Token: token, Pipeline: pipeline}
	if *folder != "" {
		path := filepath.Join(*folder, room)
		store, err := filestore.Open(path)
		if err != nil {
			return 0, err
		}
		defer os.Remove(path)
		defer store.Close()
		config.Store = store
	}
	client, err := tigerchat.Dial(ctx, config)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	if _, err := client.OpenRoom(ctx, room); err != nil {
		return 0, err
	}

	body, began, count := strings.Repeat("x", *size-len(`""`)), time.Now(), 0
	var flight []*tigerchat.Pending
	for {
		for len(flight) < pipeline && time.Since(began) < *duration {
			pending, err := client.Enqueue(ctx, room, body)
			if err != nil {
				return 0, err
			}
			flight = append(flight, pending)
		}
		if len(flight) == 0 {
			return float64(count) / time.Since(began).Seconds(), nil
		}
		if _, err := flight[0].Wait(ctx); err != nil {
			return 0, err
		}
		flight, count = flight[1:], count+1
	}
}
