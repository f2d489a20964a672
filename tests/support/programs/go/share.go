package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franzShare is a member of a share group. share_worker.py describes what it does.
func franzShare(brokers []string, topic, group string) {
	confirmed := kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { exitOn(results.Error()) })
	client, err := newFranzClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), kgo.ShareGroup(group), confirmed)
	exitOn(err)
	for {
		fetches := client.PollFetches(context.Background())
		exitOn(fetches.Err())
		for _, record := range fetches.Records() {
			printRecord(record.Partition, record.Offset, fmt.Sprint(record.DeliveryCount()))
			switch value := string(record.Value); {
			case value == "reject":
				record.Ack(kgo.AckReject)
			case value == "fail" || value == "retry" && record.DeliveryCount() == 1:
				record.Ack(kgo.AckRelease)
			default:
				record.Ack(kgo.AckAccept)
			}
		}
		exitOn(client.FlushAcks(context.Background()))
	}
}
