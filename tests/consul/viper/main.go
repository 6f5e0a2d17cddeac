// Reads a document from Consul's KV with viper, and prints its settings as JSON. It reads the
// document again for each line of input.
//
// Usage: viper ADDRESS KEY FORMAT
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"

	"github.com/spf13/viper"
	_ "github.com/spf13/viper/remote"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	must(viper.AddRemoteProvider("consul", os.Args[1], os.Args[2]))
	viper.SetConfigType(os.Args[3])
	must(viper.ReadRemoteConfig())
	for input := bufio.NewScanner(os.Stdin); ; {
		must(json.NewEncoder(os.Stdout).Encode(viper.AllSettings()))
		if !input.Scan() {
			return
		}
		must(viper.WatchRemoteConfig())
	}
}
