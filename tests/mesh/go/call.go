// Calls a service by xDS for ever; prints each answer, or "!" and the error.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/credentials/xds"
	_ "google.golang.org/grpc/xds"
)

// text is a codec whose messages are strings.
type text struct{}

func (text) Name() string                    { return "proto" }
func (text) Marshal(v any) ([]byte, error)   { return []byte(v.(string)), nil }
func (text) Unmarshal(b []byte, v any) error { *v.(*string) = string(b); return nil }

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	login := must(xds.NewClientCredentials(xds.ClientOptions{FallbackCreds: insecure.NewCredentials()}))
	client := must(grpc.NewClient("xds:///"+os.Args[1], grpc.WithTransportCredentials(login)))
	for range time.Tick(10 * time.Millisecond) {
		var name string
		ctx, done := context.WithTimeout(context.Background(), 30*time.Second)
		if err := client.Invoke(ctx, "/test.Instance/Name", "", &name, grpc.ForceCodec(text{})); err != nil {
			name = fmt.Sprintf("! %q", err)
		}
		done()
		fmt.Println(name)
	}
}
