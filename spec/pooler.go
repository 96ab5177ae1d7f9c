package spec

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
)

// Pooler runs PgBouncer on every data node. Applications can connect to it on any node and always reach the primary.
// During a planned change of the primary, their queries are briefly held and their connections stay open.
type Pooler struct {
	// Port is the port on which PgBouncer listens on every node.
	//
	// Allowed: 1 to 65535
	Port int `json:"port"`
	// ReadPort is an additional port on every node for read-only clients. It routes them to one usable standby, or to
	// the primary if there is none. It prefers the local standby, and then its zone.
	//
	// Allowed: 1 to 65535
	//
	// Default: none
	ReadPort int `json:"read_port,omitempty"`
	// MaxLag is the maximum replay lag of a standby that serves ReadPort.
	//
	// Allowed: "1B" or more
	//
	// Default: "16MB"
	MaxLag pg.Bytes `json:"max_lag,omitempty"`
	// Mode is the pooling mode. A client keeps its server connection until the end of each transaction ("transaction")
	// or until it disconnects ("session"). In session mode, planned changes close client connections.
	//
	// Allowed: "transaction", "session"
	Mode PoolMode `json:"mode"`
	// MaxClientConn is the maximum number of client connections to each node's pooler.
	//
	// Allowed: 1 to 100000
	MaxClientConn int `json:"max_client_conn"`
	// PoolSize is the maximum number of server connections of each node's pooler, per role and database.
	//
	// Allowed: 1 to 10000
	PoolSize int `json:"pool_size"`
	// HoldTimeout is how long a planned change of the primary waits for running transactions before HoldTimeoutAction
	// applies. It also limits how long paused clients then wait for the new primary.
	//
	// Allowed: "100ms" to "1m"
	HoldTimeout Duration `json:"hold_timeout"`
	// HoldTimeoutAction is the action taken when pooled transactions are still running after HoldTimeout. "terminate"
	// aborts them. "fail" cancels the change and resumes all clients: ramctrl switchover fails, and other operations
	// retry later. Clients connected directly to PostgreSQL are not waited for.
	//
	// Allowed: "terminate", "fail"
	//
	// Default: "terminate"
	HoldTimeoutAction HoldTimeoutAction `json:"hold_timeout_action,omitempty"`
	// Hook makes ramd hold and resume the clients of external poolers by running your commands. ramd then does not run
	// PgBouncer: port and read_port only declare where your poolers listen on the nodes, and max_lag, max_client_conn
	// and pool_size have no effect.
	Hook *PoolerHook `json:"hook,omitempty"`
}

// PoolerHook defines the commands that control external poolers. They run on every data node as PostgreSQL's system
// user, and each host must allow them. The environment variables RAM_PRIMARY, RAM_PRIMARY_HOST and RAM_PRIMARY_PORT
// contain the primary's node name and address; RAM_NODE is the node on which the command runs.
type PoolerHook struct {
	// Hold is the executable, with arguments, that holds new transactions before a planned change of the primary. It
	// must exit once no transaction is running. It is terminated when clients are resumed.
	Hold []string `json:"hold"`
	// Resume is the executable, with arguments, that points the poolers at the primary and resumes clients. It also
	// runs after a failover and when ramd starts. It has a timeout of 10 seconds and is retried until it succeeds.
	Resume []string `json:"resume"`
}

// HoldTimeoutAction is the action taken on transactions that are still running after Pooler.HoldTimeout. The zero value
// means HoldTerminate.
type HoldTimeoutAction string

const (
	// HoldTerminate aborts the transactions.
	HoldTerminate HoldTimeoutAction = "terminate"
	// HoldFail cancels the planned change.
	HoldFail HoldTimeoutAction = "fail"
)

// PoolMode determines how long a client keeps its server connection.
//
// See pool_mode in https://www.pgbouncer.org/config.html.
type PoolMode string

const (
	// PoolTransactions assigns a server connection for each transaction.
	PoolTransactions PoolMode = "transaction"
	// PoolSessions assigns a server connection until the client disconnects.
	PoolSessions PoolMode = "session"
)

// NewPooler returns the defaults of the pooler block.
func NewPooler() Pooler {
	return Pooler{Port: 6432, Mode: PoolTransactions, MaxClientConn: 1000, PoolSize: 20, HoldTimeout: Duration(2 * time.Second)}
}

// ReadLag returns MaxLag or its default.
func (p Pooler) ReadLag() pg.Bytes { return cmp.Or(p.MaxLag, 16*pg.MB) }

const (
	maxClientConn  = 100000
	maxPoolSize    = 10000
	minHoldTimeout = 100 * time.Millisecond
	maxHoldTimeout = time.Minute
)

func (c *Cluster) validatePooler(p *problems) {
	pooler := c.Pooler
	if pooler == nil {
		return
	}
	c.validatePoolerPort(p, "port", pooler.Port, "write a port from 1 to 65535; the default is 6432")
	if pooler.ReadPort != 0 {
		c.validatePoolerPort(p, "read_port", pooler.ReadPort, "write a port from 1 to 65535, such as 6433")
		if pooler.ReadPort == pooler.Port {
			p.errorf("pooler.read_port", "choose another port",
				"port %d is already used for connections to the primary", pooler.Port)
		}
	}
	if pooler.Hook != nil {
		pooler.Hook.validate(p)
	}
	if pooler.Mode != PoolTransactions && pooler.Mode != PoolSessions {
		p.errorf("pooler.mode", `write "transaction" or "session"`, "invalid pooler mode %q", string(pooler.Mode))
	}
	if pooler.MaxClientConn < 1 || pooler.MaxClientConn > maxClientConn {
		p.errorf("pooler.max_client_conn", "write 1 to 100000; the default is 1000", "max_client_conn is %d", pooler.MaxClientConn)
	}
	if pooler.PoolSize < 1 || pooler.PoolSize > maxPoolSize {
		p.errorf("pooler.pool_size", "write 1 to 10000; the default is 20", "pool_size is %d", pooler.PoolSize)
	}
	if hold := pooler.HoldTimeout.Std(); hold < minHoldTimeout || hold > maxHoldTimeout {
		p.errorf("pooler.hold_timeout", `write "100ms" to "1m"; the default is "2s"`, "hold_timeout is %s", pooler.HoldTimeout)
	}
	switch action := pooler.HoldTimeoutAction; {
	case action != "" && action != HoldTerminate && action != HoldFail:
		p.errorf("pooler.hold_timeout_action", `write "terminate" or "fail"`, "invalid hold_timeout_action %q", string(action))
	case action == HoldFail && pooler.Mode == PoolSessions:
		p.errorf("pooler.hold_timeout_action", `remove it, or write mode = "transaction"`,
			"in session mode, planned changes close client connections without waiting for transactions")
	}
}

func (h PoolerHook) validate(p *problems) {
	for _, c := range []struct {
		name    string
		command []string
	}{{"hold", h.Hold}, {"resume", h.Resume}} {
		at := "pooler.hook." + c.name
		if len(c.command) == 0 {
			p.errorf(at,
				fmt.Sprintf(`write an executable and its arguments, such as %s = ["/usr/local/bin/%[1]s-pgbouncer"]`, c.name),
				"%s is empty", c.name)
		}
		validateCommand(p, at, c.command)
	}
}

// validatePoolerPort rejects a port that is out of range or already in use on the host of a data node.
func (c *Cluster) validatePoolerPort(p *problems, name string, number int, hint string) {
	if number < 1 || number > 65535 {
		p.errorf("pooler."+name, hint, "port %d is not a TCP port", number)
		return
	}
	taken := map[string]string{}
	for _, n := range c.Nodes {
		for _, port := range n.Ports.Named() {
			taken[canonicalHost(n.Host)+":"+strconv.Itoa(port.Number)] = "the " + port.Name + " port of node " + n.Name
		}
	}
	for _, n := range c.Nodes {
		// A witness runs no pooler, but its ports count if it shares a host with a data node.
		if owner := taken[canonicalHost(n.Host)+":"+strconv.Itoa(number)]; owner != "" && n.HasData() {
			p.errorf("pooler."+name, "choose another port", "port %d is already %s", number, owner)
			return
		}
	}
}
