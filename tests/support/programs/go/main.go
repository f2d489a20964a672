// Produces or consumes with a Go client: go-clients franz_go|sarama BOOTSTRAP TOPIC [GROUP [PROTOCOL]]
// ../__init__.py describes the input and the output.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
)

func main() {
	client, brokers, topic := os.Args[1], strings.Split(os.Args[2], ","), os.Args[3]
	hasGroup := len(os.Args) > 4
	switch {
	case client == "franz_go" && hasGroup:
		franzConsume(brokers, topic, os.Args[4], len(os.Args) > 5 && os.Args[5] == "consumer")
	case client == "franz_go":
		franzProduce(brokers, topic)
	case client == "franz_go_share":
		franzShare(brokers, topic, os.Args[4])
	case client == "sarama" && hasGroup:
		saramaConsume(brokers, topic, os.Args[4])
	case client == "sarama":
		saramaProduce(brokers, topic)
	default:
		log.Fatalf("unknown client `%s`", client)
	}
}

func forEachInput(send func(partition int32, value []byte)) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		first, value, _ := strings.Cut(lines.Text(), " ")
		partition, err := strconv.Atoi(first)
		exitOn(err)
		send(int32(partition), []byte(value))
	}
}

func printRecord(partition int32, offset int64, value any) {
	fmt.Printf("%d %d %s\n", partition, offset, value)
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
