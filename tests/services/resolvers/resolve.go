// Prints each name and its addresses, or its SRV targets if it starts with "_".
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"strings"
)

func lookup(name string) ([]string, error) {
	if name[0] != '_' {
		return net.LookupHost(name)
	}
	var targets []string
	_, records, err := net.LookupSRV("", "", name)
	for _, record := range records {
		targets = append(targets, record.Target)
	}
	return targets, err
}

func main() {
	for _, name := range os.Args[1:] {
		found, err := lookup(name)
		if err != nil {
			log.Print(err)
		}
		fmt.Println(name, strings.Join(found, " "))
	}
}
