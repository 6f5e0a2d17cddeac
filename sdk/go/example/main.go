package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"confman.invalid/confman"
)

type Settings struct {
	Timeout int `confman:"timeout,required"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := confman.New(confman.Options{}) // reads CONFMAN_ENDPOINT, CONFMAN_TOKEN, ...
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	show := func(s *Settings) error { fmt.Println("timeout", s.Timeout); return nil }
	_, err = confman.Load(ctx, client, confman.Spec[Settings]{OnChange: show})
	if err != nil {
		log.Fatal(err)
	}
	<-ctx.Done()
}
