// Security settings come from the environment: TLS_CA, TLS_CERTIFICATE and TLS_KEY are PEM files, and SASL_MECHANISM,
// SASL_USER and SASL_SECRET are the login. The secret is a password or a token.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var mechanism, user, secret = os.Getenv("SASL_MECHANISM"), os.Getenv("SASL_USER"), os.Getenv("SASL_SECRET")

var mechanisms = map[string]sasl.Mechanism{
	"PLAIN":         plain.Auth{User: user, Pass: secret}.AsMechanism(),
	"SCRAM-SHA-256": scram.Auth{User: user, Pass: secret}.AsSha256Mechanism(),
	"SCRAM-SHA-512": scram.Auth{User: user, Pass: secret}.AsSha512Mechanism(),
	"OAUTHBEARER":   oauth.Auth{Token: secret}.AsMechanism(),
}

func tlsConfig() *tls.Config {
	if os.Getenv("TLS_CA") == "" {
		return nil
	}
	roots, err := os.ReadFile(os.Getenv("TLS_CA"))
	exitOn(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(roots)
	if os.Getenv("TLS_KEY") != "" {
		certificate, err := tls.LoadX509KeyPair(os.Getenv("TLS_CERTIFICATE"), os.Getenv("TLS_KEY"))
		exitOn(err)
		config.Certificates = []tls.Certificate{certificate}
	}
	return config
}

func newFranzClient(options ...kgo.Opt) (*kgo.Client, error) {
	config := tlsConfig()
	if config == nil && mechanism == "" {
		return kgo.NewClient(options...)
	}
	if mechanism != "" {
		options = append(options, kgo.SASL(mechanisms[mechanism]))
	}
	client, err := kgo.NewClient(append(options, kgo.DialTLSConfig(config))...)
	exitOn(err)
	// Unlike producing, a ping does not retry a failed login.
	return client, client.Ping(context.Background())
}

func newSaramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Net.TLS.Config = tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	login := &config.Net.SASL
	login.Enable, login.Mechanism = mechanism != "", sarama.SASLMechanism(mechanism)
	login.User, login.Password, login.TokenProvider = user, secret, fixedToken{}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{} }
	return config
}

type fixedToken struct{}

func (fixedToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: secret}, nil
}

// sarama has no implementation of SCRAM, so it uses that of franz-go.
type scramClient struct {
	session sasl.Session
	isDone  bool
}

func (*scramClient) Begin(_, _, _ string) error { return nil }
func (client *scramClient) Done() bool          { return client.isDone }

func (client *scramClient) Step(challenge string) (_ string, err error) {
	var response []byte
	if client.session == nil {
		client.session, response, err = mechanisms[mechanism].Authenticate(context.Background(), "")
	} else {
		client.isDone, response, err = client.session.Challenge([]byte(challenge))
	}
	return string(response), err
}
