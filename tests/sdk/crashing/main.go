// The README's program, with work that fails: at once for timeout 0, and after 20 s for 1.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"confman.invalid/confman"
)

type Settings struct {
	Timeout int `confman:"timeout,required"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := confman.New(confman.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	show := func(s *Settings) error { fmt.Println("timeout", s.Timeout); return nil }
	config, err := confman.Load(ctx, client, confman.Spec[Settings]{Prefix: "app/", OnChange: show})
	if err != nil {
		log.Fatal(err)
	}
	for ctx.Err() == nil {
		if timeout := config.Get().Timeout; timeout <= 1 {
			time.Sleep(time.Duration(timeout) * 20 * time.Second)
			panic("the timeout is too short")
		}
		time.Sleep(200 * time.Millisecond)
	}
}
