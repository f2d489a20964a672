package main

import (
	"context"
	"log"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

func saramaProduce(brokers []string, topic string) {
	config := newSaramaConfig()
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	producer, err := sarama.NewAsyncProducer(brokers, config)
	exitOn(err)
	var reports sync.WaitGroup
	reports.Go(func() {
		for record := range producer.Successes() {
			printRecord(record.Partition, record.Offset, record.Value)
		}
	})
	reports.Go(func() {
		// sarama drops a record after three retries, 100 ms apart. An election can take longer.
		for failure := range producer.Errors() {
			log.Print(failure)
			printRecord(failure.Msg.Partition, -1, failure.Msg.Value)
		}
	})
	forEachInput(func(partition int32, value []byte) {
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.ByteEncoder(value)}
	})
	producer.AsyncClose()
	reports.Wait()
}

func saramaConsume(brokers []string, topic, group string) {
	config := newSaramaConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	member, err := sarama.NewConsumerGroup(brokers, group, config)
	exitOn(err)
	for {
		// Consume returns whenever the member has to rejoin its group, and fails while the coordinator is down.
		if err := member.Consume(context.Background(), []string{topic}, printer{}); err != nil {
			log.Print(err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		printRecord(record.Partition, record.Offset, record.Value)
		session.MarkMessage(record, "")
	}
	return nil
}
