package main

import (
	"log"

	"github.com/mattn/go-xmpp"
)

func main() {
	client, err := xmpp.NewClientNoTLS("localhost:5222", "bot@localhost", "wherefore", true) // still uses STARTTLS
	if err == nil {
		_, err = client.Send(xmpp.Chat{Remote: "juliet@localhost", Type: "chat", Text: "go-xmpp"})
	}
	for err == nil {
		_, err = client.Recv()
	}
	log.Fatal(err)
}
