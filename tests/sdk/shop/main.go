// A shop whose checkouts fail now and then; see tests/rollouts/outcome_soak_test.py.
package main

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"time"

	"confman.invalid/confman"
)

type Settings struct {
	Risk float64 `confman:"risk,required"`
}

func main() {
	ctx := context.Background()
	seed, _ := strconv.ParseInt(os.Getenv("SEED"), 10, 64)
	chance := rand.New(rand.NewSource(seed))
	client, err := confman.New(confman.Options{})
	if err != nil {
		log.Fatal(err)
	}
	flags := client.Flags(ctx)
	show := func(s *Settings) error { fmt.Println("risk", s.Risk); return nil }
	config, err := confman.Load(ctx, client, confman.Spec[Settings]{OnChange: show})
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(50 * time.Millisecond) {
		for i := 0; i < 100; i++ {
			user := confman.FlagContext{"targetingKey": fmt.Sprint("user-", chance.Intn(1000000))}
			risk, failed := config.Get().Risk, 0.0
			if flags.Enabled(ctx, "harmful", false, user) {
				risk *= 3
			}
			flags.Enabled(ctx, "harmless", false, user)
			if chance.Float64() < 0.02*risk {
				failed = 1
			}
			flags.Track("checkout-failed", user, failed)
		}
	}
}
