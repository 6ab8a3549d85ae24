// Command backend administers a private room of `tigerchat dev` over HTTP, and prints its entries.
//
//	go run ./examples/backend
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"time"

	"tigerchat"
)

func main() {
	edge := flag.String("edge", "http://127.0.0.1:7878", "the server's address")
	flag.Parse()
	if err := run(*edge); err != nil {
		log.Fatal(err)
	}
}

func run(edge string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	// In production the callback mints a token with backend.Claims{User: "backend", Server: true}.
	token := tigerchat.StaticToken("demo-server:backend")
	admin, err := tigerchat.NewAdmin(tigerchat.AdminConfig{Edges: []string{edge}, Token: token})
	if err != nil {
		return err
	}
	team := tigerchat.NewRoom{Members: []tigerchat.NewMember{{User: "ada", Role: tigerchat.RoleOwner}}}
	if _, err := admin.CreateRoom(ctx, "team", team); err != nil && !errors.Is(err, tigerchat.ErrRoomExists) {
		return err
	}
	if _, err := admin.SetMember(ctx, "team", "bob", tigerchat.RoleMember); err != nil {
		return err
	}
	if _, err := admin.As("ada").Publish(ctx, "team", map[string]string{"text": "Welcome, Bob"}); err != nil {
		return err
	}
	page, err := admin.History(ctx, "team", tigerchat.HistoryQuery{})
	for _, entry := range page.Messages {
		fmt.Printf("%d %s: %s\n", entry.Seq, entry.Author, entry.Body)
	}
	return err
}
