// Package jangbu is a client for Jangbu, the highly available ledger.
//
// Create one [Client] with [NewClient], and share it. [Client.Ledger] books payments under your own ids, and
// [Client.CreateTransfer] is the low-level API. A call tries up to three nodes with the same id, and concurrent calls
// are batched.
//
// # Contexts
//
// A call returns when its context is done, or after Config.Timeout if that is earlier. If the context is done after a
// write was sent, the write fails with [ErrOutcomeUnknown], because it may still take effect. Cancelling a context
// affects only its own call, never the other calls in a batch.
package jangbu

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"time"
)

// Client is a client for one cluster. It is safe for concurrent use.
type Client struct {
	read    Consistency
	cluster *cluster
	queue   *queue
	lookups *batchKind
}

// NewClient validates the configuration and reads the configured files. Connections are opened lazily.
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

// Close cancels all calls, as if their contexts were cancelled, and closes all connections. It always returns nil.
func (c *Client) Close() error {
	c.queue.close()
	c.cluster.close()
	return nil
}

// Config holds the settings for a [Client]. Only Nodes is required, and a zero value selects the default. Printing
// or logging a Config doesn't reveal its credentials.
type Config struct {
	// Nodes are the HTTP addresses of the voters (listen.api), as host:port. Tests may use http://host:port.
	Nodes []string
	// ReadEndpoints are the addresses of read replicas. Reads fall back to the voters if a replica fails.
	ReadEndpoints []string
	// ClusterID is the cluster that the client is allowed to use. The default is the variable JANGBU_CLUSTER_ID.
	// Without an id, every write fails with [ErrInvalidRequest].
	ClusterID string

	// CAFile is the PEM file of the cluster's certificate authority (CA). The default is the system's CAs.
	CAFile string
	// CertFile and KeyFile are the PEM files of the client's certificate and key. Like CAFile, they are reloaded when
	// they change.
	CertFile, KeyFile string
	// TLS holds additional settings, such as GetClientCertificate. The three files take precedence over its fields.
	TLS *tls.Config `json:"-"`

	// Token is the bearer token for the voters.
	Token string
	// TokenFile is a file that contains the token, as an alternative to Token. It is reloaded after one second, and
	// immediately if a node refuses the token.
	TokenFile string
	// ReadToken is the token for ReadEndpoints. It is required if the client has a token. Grant it only the reader
	// role.
	ReadToken string
	// ReadTokenFile is a file that contains the read token. It is reloaded like TokenFile.
	ReadTokenFile string

	// Read is the consistency level for reads. The default is [Linearizable].
	Read Consistency
	// Timeout limits each call and each page of a list, including queueing time. The default is 10 s.
	Timeout time.Duration
	// AttemptTimeout limits each attempt of a call. The default is 2 s. The first attempt is also limited to a third
	// of the call's timeout.
	AttemptTimeout time.Duration

	// DisableBatching sends each call in a separate request.
	DisableBatching bool
	// BatchesMax limits the number of batches in flight for each kind of call. The default is 2.
	BatchesMax int
	// ConnectionsMax limits the number of requests in flight, excluding long polls for change events. The default is
	// 16.
	ConnectionsMax int
	// QueueMax limits the number of queued calls. Further calls fail with [ErrOverloaded]. The default is 10,000.
	QueueMax int

	// OnAttempt observes each HTTP request, and may add headers such as traceparent.
	OnAttempt AttemptHook `json:"-"`
}

// ConfigFromEnv reads the settings from JANGBU_HTTP_ENDPOINTS (comma-separated), JANGBU_CA, JANGBU_CERT, JANGBU_KEY,
// JANGBU_TOKEN, JANGBU_TOKEN_FILE and JANGBU_CLUSTER_ID. "jangbu dev env" prints the variables for a development
// cluster.
func ConfigFromEnv() Config {
	var nodes []string
	for _, node := range strings.Split(os.Getenv("JANGBU_HTTP_ENDPOINTS"), ",") {
		if node = strings.TrimSpace(node); node != "" {
			nodes = append(nodes, node)
		}
	}
	return Config{
		Nodes:     nodes,
		ClusterID: os.Getenv("JANGBU_CLUSTER_ID"),
		CAFile:    os.Getenv("JANGBU_CA"),
		CertFile:  os.Getenv("JANGBU_CERT"),
		KeyFile:   os.Getenv("JANGBU_KEY"),
		Token:     os.Getenv("JANGBU_TOKEN"),
		TokenFile: os.Getenv("JANGBU_TOKEN_FILE"),
	}
}

// Consistency specifies how stale the result of a read is allowed to be.
type Consistency string

const (
	// Linearizable reads see every acknowledged write, and require a quorum.
	Linearizable Consistency = "linearizable"
	// Local reads see a single node's state, no matter how stale it is.
	Local Consistency = "local"
)

// MaxStaleness returns a consistency level that allows reads to be stale by up to the given duration, which must be
// between a millisecond and an hour.
func MaxStaleness(age time.Duration) Consistency {
	return Consistency(milliseconds(age))
}

func milliseconds(duration time.Duration) string {
	return fmt.Sprintf("%dms", duration.Milliseconds())
}

func (c *Config) setDefaults() {
	c.ClusterID = cmp.Or(c.ClusterID, os.Getenv("JANGBU_CLUSTER_ID"))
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
		return invalid("ClusterID", "must be 32 lowercase hexadecimal digits (the default is JANGBU_CLUSTER_ID)")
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
