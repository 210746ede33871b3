// Package jangbu is a client of Jangbu, the ledger that stays available.
//
// Make one [Client] with [NewClient], and share it. [Client.Transactions] books payments under your own ids, and
// [Client.CreateTransfer] is the low-level API. A call tries up to three nodes with the same id, and concurrent calls
// travel in batches.
//
// # Contexts
//
// A call returns when its context ends, or after Config.Timeout if that is earlier. A write whose context ends after it
// was sent fails with [ErrOutcomeUnknown], because it may still take effect. A context ends only its own call, and
// never the other calls of a batch.
package jangbu

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"time"
)

// Client is a client of one cluster. It is safe for concurrent use.
type Client struct {
	read    Consistency
	cluster *cluster
	queue   *queue
	lookups *batchKind
}

// NewClient checks the configuration, and reads its files. The first call opens the first connection.
func NewClient(config Config) (*Client, error) {
	config.setDefaults()
	if err := config.checkBounds(); err != nil {
		return nil, err
	}
	cluster, err := newCluster(&config)
	if err != nil {
		return nil, err
	}
	client := &Client{read: config.Read, cluster: cluster, queue: newQueue(cluster, &config)}
	client.lookups = &batchKind{eventsMax: batchEventsMax, request: client.lookupBatch}
	return client, nil
}

// Close ends all calls as a cancelled context would, and closes all connections. It always returns nil.
func (c *Client) Close() error {
	c.queue.close()
	c.cluster.close()
	return nil
}

// Config has the settings of a [Client]. Only Nodes is required, and a zero value means the default.
type Config struct {
	// Nodes are the HTTP addresses of the voters (listen.api), as host:port. Tests may use http://host:port.
	Nodes []string
	// ReadEndpoints are the addresses of read replicas. The voters serve a read if a replica fails.
	ReadEndpoints []string
	// ClusterID is the only cluster that the client may use. The default is that of the first node that responds.
	ClusterID string

	// CAFile has the cluster's certificate authority (CA), in PEM. The default is the system's CAs.
	CAFile string
	// CertFile and KeyFile have the client's certificate and its key, in PEM.
	// Like CAFile, they are read again when they change.
	CertFile, KeyFile string
	// TLS has further settings, such as GetClientCertificate. The three files take precedence over its fields.
	TLS *tls.Config

	// Token is the bearer token for the voters.
	Token string
	// TokenFile has the token instead. It is read again after a second, and at once if a node refuses the token.
	TokenFile string
	// ReadToken is the token for ReadEndpoints, which a client with a token needs. Give it only the role reader.
	ReadToken string
	// ReadTokenFile has the read token instead, and is read like TokenFile.
	ReadTokenFile string

	// Read is the consistency of reads. The default is [Linearizable].
	Read Consistency
	// Timeout limits each call and each page of a list, including the time in the queue. The default is 10 s.
	Timeout time.Duration
	// AttemptTimeout limits each attempt of a call. The default is 2 s.
	AttemptTimeout time.Duration

	// DisableBatching sends each call in a request of its own.
	DisableBatching bool
	// BatchesMax limits the batches in flight, separately for each kind of call. The default is 2.
	BatchesMax int
	// ConnectionsMax limits the requests in flight, apart from long polls for change events. The default is 16.
	ConnectionsMax int
	// QueueMax limits the calls that wait. One more fails with [ErrOverloaded]. The default is 10,000.
	QueueMax int

	// OnAttempt observes each HTTP request, and may add headers such as traceparent.
	OnAttempt AttemptHook
}

// ConfigFromEnv returns the settings in JANGBU_HTTP_ENDPOINTS (separated by commas), JANGBU_CA, JANGBU_CERT,
// JANGBU_KEY, JANGBU_TOKEN and JANGBU_TOKEN_FILE. "jangbu dev env" prints them for a development cluster.
func ConfigFromEnv() Config {
	var nodes []string
	for _, node := range strings.Split(os.Getenv("JANGBU_HTTP_ENDPOINTS"), ",") {
		if node = strings.TrimSpace(node); node != "" {
			nodes = append(nodes, node)
		}
	}
	return Config{
		Nodes:     nodes,
		CAFile:    os.Getenv("JANGBU_CA"),
		CertFile:  os.Getenv("JANGBU_CERT"),
		KeyFile:   os.Getenv("JANGBU_KEY"),
		Token:     os.Getenv("JANGBU_TOKEN"),
		TokenFile: os.Getenv("JANGBU_TOKEN_FILE"),
	}
}

// Consistency says how old the state may be that a read sees.
type Consistency string

const (
	// Linearizable reads see every acknowledged write, and need a quorum.
	Linearizable Consistency = "linearizable"
	// Local reads see one node's state, however old that is.
	Local Consistency = "local"
)

// MaxStaleness returns the consistency of reads that may be up to this old, from a millisecond to an hour.
func MaxStaleness(age time.Duration) Consistency {
	return Consistency(milliseconds(age))
}

func milliseconds(duration time.Duration) string {
	return fmt.Sprintf("%dms", duration.Milliseconds())
}

func (c *Config) setDefaults() {
	c.Read = cmp.Or(c.Read, Linearizable)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	c.AttemptTimeout = cmp.Or(c.AttemptTimeout, 2*time.Second)
	c.BatchesMax = cmp.Or(c.BatchesMax, 2)
	c.ConnectionsMax = cmp.Or(c.ConnectionsMax, 16)
	c.QueueMax = cmp.Or(c.QueueMax, 10_000)
}

func (c *Config) checkBounds() error {
	switch {
	case len(c.Nodes) == 0:
		return invalid("Nodes", "is empty (ConfigFromEnv reads it from JANGBU_HTTP_ENDPOINTS)")
	case c.ClusterID != "" && !clusterIDPattern.MatchString(c.ClusterID):
		return invalid("ClusterID", "must be 32 lowercase hexadecimal digits")
	case !consistencyPattern.MatchString(string(c.Read)):
		return invalid("Read", "must be Linearizable, Local, or a MaxStaleness of at least a millisecond")
	case c.BatchesMax < 0:
		return invalid("BatchesMax", "must not be negative")
	case c.ConnectionsMax < 0:
		return invalid("ConnectionsMax", "must not be negative")
	case c.QueueMax < 0:
		return invalid("QueueMax", "must not be negative")
	}
	return cmp.Or(checkDuration("Timeout", c.Timeout), checkDuration("AttemptTimeout", c.AttemptTimeout))
}
