package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

func franzProduce(brokers []string, topic string) {
	client, err := newFranzClient(kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	exitOn(err)
	delivered := func(record *kgo.Record, err error) {
		exitOn(err)
		printRecord(record.Partition, record.Offset, record.Value)
	}
	forEachInput(func(partition int32, value []byte) {
		client.Produce(context.Background(), &kgo.Record{Topic: topic, Partition: partition, Value: value}, delivered)
	})
	exitOn(client.Flush(context.Background()))
}

func franzConsume(brokers []string, topic, group string, usesConsumerProtocol bool) {
	options := []kgo.Opt{kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group)}
	if usesConsumerProtocol {
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := newFranzClient(options...)
	exitOn(err)
	for {
		fetches := client.PollFetches(context.Background())
		// The client reports that it has lost its coordinator, and rejoins by itself.
		if _, isRejoining := errors.AsType[*kgo.ErrGroupSession](fetches.Err()); !isRejoining {
			exitOn(fetches.Err())
		}
		for _, record := range fetches.Records() {
			printRecord(record.Partition, record.Offset, record.Value)
		}
	}
}
