package main

import (
	"context"
	"fmt"
	"log"

	"confman.invalid/confman"
	"confman.invalid/confman/flags"
	"github.com/open-feature/go-sdk/openfeature"
)

func main() {
	client, err := confman.New(confman.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	features, err := flags.Setup(client)
	if err != nil {
		log.Fatal(err)
	}
	user := openfeature.NewEvaluationContext("user-7", nil)
	on, err := features.BooleanValue(context.Background(), "new-checkout", false, user)
	if err != nil {
		log.Print(err) // on is the default
	}
	fmt.Println("new-checkout", on)
}
