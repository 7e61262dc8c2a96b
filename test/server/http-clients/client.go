// Command client sends each METHOD URL BODY of the arguments to 127.0.0.1, and prints the status.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
)

func main() {
	client := http.Client{Transport: &http.Transport{
		Dial: func(network, address string) (net.Conn, error) {
			return net.Dial(network, "127.0.0.1"+address[strings.LastIndex(address, ":"):])
		},
	}}
	for call := range slices.Chunk(os.Args[1:], 3) {
		request, err := http.NewRequest(call[0], call[1], strings.NewReader(call[2]))
		if err != nil {
			log.Fatal(err)
		}
		response, err := client.Do(request)
		if err != nil {
			log.Fatal(err)
		}
		response.Body.Close()
		fmt.Println(response.StatusCode)
	}
}
