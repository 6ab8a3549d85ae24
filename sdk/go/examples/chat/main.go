// Command chat sends each line of its input to a room of `tigerchat dev`, and prints the room. Lines that are typed
// while the server is away are sent later, even after a restart.
//
//	go run ./examples/chat -user ada
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"tigerchat"
	"tigerchat/filestore"
)

type message struct {
	Text string `json:"text"`
}

func main() {
	edge := flag.String("edge", "ws://127.0.0.1:7878", "the server's address")
	user := flag.String("user", "ada", "your name")
	room := flag.String("room", "general", "the room")
	folder := flag.String("dir", ".", "the folder for the outbox")
	flag.Parse()
	if err := chat(context.Background(), *edge, *user, *room, *folder); err != nil {
		log.Fatal(err)
	}
}

func chat(ctx context.Context, edge, user, room, folder string) error {
	store, err := filestore.Open(filepath.Join(folder, "outbox-"+user+".db"))
	if err != nil {
		return err
	}
	defer store.Close()
	config := tigerchat.Config{Edges: []string{edge}, Token: tigerchat.StaticToken("demo:" + user), Store: store}
	client, err := tigerchat.Dial(ctx, config)
	if err != nil {
		return err
	}
	defer client.Close()
	go func() {
		for state := range client.States(ctx) {
			fmt.Println("*", state.Status)
		}
	}()

	if _, err := client.OpenRoom(ctx, room); err != nil {
		return err
	}
	options := tigerchat.SubscribeOptions{Last: 20, Verify: true, Presence: tigerchat.PresenceUsers}
	subscription, err := client.Subscribe(ctx, room, &options)
	if err != nil {
		return err
	}
	go show(ctx, subscription)

	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		pending, err := client.Enqueue(ctx, room, message{lines.Text()})
		if err != nil {
			return err
		}
		go func() {
			if _, err := pending.Wait(ctx); err != nil {
				log.Print("not sent: ", err)
			}
		}()
	}
	return errors.Join(lines.Err(), client.Flush(ctx))
}

func show(ctx context.Context, subscription *tigerchat.Subscription) {
	for update, err := range subscription.Updates(ctx) {
		if err != nil && !errors.Is(err, tigerchat.ErrClosed) {
			log.Print("the subscription has ended: ", err)
		}
		switch update := update.(type) {
		case *tigerchat.Event:
			var body message
			if update.Kind == tigerchat.KindMessage && json.Unmarshal(update.Body, &body) == nil {
				// %q keeps other users' control characters out of the terminal.
				fmt.Printf("%s: %q\n", update.Author, body.Text)
			}
		case tigerchat.Presence:
			fmt.Printf("* %s is here: %t\n", update.User, update.Present)
		case tigerchat.Discontinuity:
			fmt.Println("* messages are missing:", update.Reason)
		}
	}
}
