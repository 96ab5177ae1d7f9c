package spec

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
)

// Pooler has ramd run PgBouncer on every node that holds data. Applications connect to it on any node and always reach the
// primary. When the primary changes as planned, they wait for a moment instead of losing their connection.
type Pooler struct {
	// Port is the port on which PgBouncer listens on every node.
	//
	// Allowed: 1 to 65535
	Port int `json:"port"`
	// ReadPort is a second port on every node, for clients that only read. It leads to a standby, if possible to that of the same
	// node, and to the primary while no standby is usable.
	//
	// Allowed: 1 to 65535
	//
	// Default: none
	ReadPort int `json:"read_port,omitempty"`
	// MaxLag is how much WAL a standby may have yet to replay while ReadPort leads to it.
	//
	// Allowed: "1B" or more
	//
	// Default: "16MB"
	MaxLag pg.Bytes `json:"max_lag,omitempty"`
	// Mode says how long a client keeps its connection to PostgreSQL: with "transaction" until the end of each transaction, with
	// "session" until it disconnects. Planned changes end the connections of clients that are in a session.
	//
	// Allowed: "transaction", "session"
	Mode PoolMode `json:"mode"`
	// MaxClientConn is how many clients may be connected to the pooler of each node.
	//
	// Allowed: 1 to 100000
	MaxClientConn int `json:"max_client_conn"`
	// PoolSize is how many connections to PostgreSQL the pooler of each node has at most for each pair of a role and a database.
	//
	// Allowed: 1 to 10000
	PoolSize int `json:"pool_size"`
	// HoldTimeout is how long a planned change of the primary waits for running transactions. HoldTimeoutAction says what becomes of
	// them then. After that, clients wait for the primary as long again at most.
	//
	// Allowed: "100ms" to "1m"
	HoldTimeout Duration `json:"hold_timeout"`
	// HoldTimeoutAction is what a planned change does when transactions of the poolers' clients take longer than HoldTimeout.
	// "terminate" ends them. "fail" changes nothing and lets all clients go on: ramctrl switchover fails, and whatever else needs the
	// change tries again later. Clients that are connected to PostgreSQL itself are not waited for.
	//
	// Allowed: "terminate", "fail"
	//
	// Default: "terminate"
	HoldTimeoutAction HoldTimeoutAction `json:"hold_timeout_action,omitempty"`
	// Hook has ramd hold the clients of poolers that you run yourself, by commands of yours. ramd then runs no PgBouncer: port and
	// read_port only say where yours listen on the nodes, and max_lag, max_client_conn and pool_size have no effect.
	Hook *PoolerHook `json:"hook,omitempty"`
}

// PoolerHook has the commands for poolers that ramd does not run. They run on every node that holds data, as PostgreSQL's user, and
// each host has to allow them. The variables RAM_PRIMARY, RAM_PRIMARY_HOST and RAM_PRIMARY_PORT have the node of the primary and its
// address, and RAM_NODE the node on which the command runs.
type PoolerHook struct {
	// Hold is a program with its arguments that has new transactions wait before a planned change of the primary. It returns when none
	// runs any more. It is ended when clients go on.
	Hold []string `json:"hold"`
	// Resume is a program with its arguments that connects the poolers to the primary and lets clients go on. It also runs after a
	// failover and when ramd starts, for 10 seconds at most, and again until it succeeds.
	Resume []string `json:"resume"`
}

// HoldTimeoutAction says what a planned change of the primary does about transactions that do not end in time. If it is empty, they
// are terminated.
type HoldTimeoutAction string

const (
	// HoldTerminate ends the transactions.
	HoldTerminate HoldTimeoutAction = "terminate"
	// HoldGiveUp gives up the change.
	HoldGiveUp HoldTimeoutAction = "fail"
)

// PoolMode says how long a client keeps its connection to PostgreSQL.
type PoolMode string

const (
	// PoolTransactions gives a client a connection for each transaction.
	PoolTransactions PoolMode = "transaction"
	// PoolSessions gives a client a connection until it disconnects.
	PoolSessions PoolMode = "session"
)

// NewPooler returns the values of an empty pooler block.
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
			p.errorf("pooler.read_port", "choose another port", "port %d is already used for connections to the primary", pooler.Port)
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
		p.errorf("pooler.hold_timeout", `write "100ms" to "1m"; the default is "2s"`, "hold_timeout is %s", hold)
	}
	switch action := pooler.HoldTimeoutAction; {
	case action != "" && action != HoldTerminate && action != HoldGiveUp:
		p.errorf("pooler.hold_timeout_action", `write "terminate" or "fail"`, "invalid hold_timeout_action %q", string(action))
	case action == HoldGiveUp && pooler.Mode == PoolSessions:
		p.errorf("pooler.hold_timeout_action", `remove it, or write mode = "transaction"`, "in session mode, planned changes close client connections without waiting for transactions")
	}
}

func (h PoolerHook) validate(p *problems) {
	for _, c := range []struct {
		name    string
		command []string
	}{{"hold", h.Hold}, {"resume", h.Resume}} {
		at := "pooler.hook." + c.name
		if len(c.command) == 0 {
			p.errorf(at, fmt.Sprintf(`write an executable and its arguments, such as %s = ["/usr/local/bin/%[1]s-pgbouncer"]`, c.name), "%s is empty", c.name)
		}
		validateCommand(p, at, c.command)
	}
}

// validatePoolerPort refuses what is no port, and one that something else on a node already has.
func (c *Cluster) validatePoolerPort(p *problems, name string, number int, hint string) {
	if number < 1 || number > 65535 {
		p.errorf("pooler."+name, hint, "port %d is not a TCP port", number)
		return
	}
	taken := map[string]string{}
	for _, n := range c.Nodes {
		for _, port := range n.Ports.named() {
			taken[canonicalHost(n.Host)+":"+strconv.Itoa(port.number)] = "the " + port.name + " port of node " + n.Name
		}
	}
	for _, n := range c.Nodes {
		if owner := taken[canonicalHost(n.Host)+":"+strconv.Itoa(number)]; owner != "" && !n.Witness {
			p.errorf("pooler."+name, "choose another port", "port %d is already %s", number, owner)
			return
		}
	}
}
