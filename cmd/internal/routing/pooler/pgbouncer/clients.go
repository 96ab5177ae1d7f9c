package pgbouncer

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// ClientSample describes the clients that are connected to PgBouncer.
type ClientSample struct {
	// Kinds has at most one more than state.MaxClientKinds elements, which shows that there are too many.
	Kinds []ClientCount `json:"kinds,omitempty"`
	// SourceAddress is the address from which PgBouncer connects to PostgreSQL; empty if it has no connection.
	SourceAddress string `json:"source_address,omitempty"`
}

// ClientCount is the number of connections of one kind.
type ClientCount struct {
	Client   hba.Client `json:"client"`
	Sessions int        `json:"sessions"`
}

// sampleClients queries the console. A PgBouncer that does not run has no clients.
func (p *process) sampleClients(ctx context.Context) (ClientSample, error) {
	// With a hook, the poolers are external.
	if p.hook != nil || !p.bouncer.running() {
		return ClientSample{}, nil
	}
	p.mu.Lock()
	config := p.settings.Config
	p.mu.Unlock()
	clients, err := command(ctx, config, "SHOW CLIENTS")
	if err != nil {
		return ClientSample{}, fmt.Errorf("list the clients of PgBouncer: %w", err)
	}
	servers, err := command(ctx, config, "SHOW SERVERS")
	if err != nil {
		return ClientSample{}, fmt.Errorf("list the connections of PgBouncer: %w", err)
	}
	sample := ClientSample{Kinds: countClients(clients)}
	for _, server := range servers {
		if server["state"] != "new" { // a connection that is being opened may have no address yet
			sample.SourceAddress = server["local_addr"]
		}
	}
	return sample, nil
}

// countClients groups the rows of SHOW CLIENTS.
func countClients(rows []map[string]string) (kinds []ClientCount) {
	index := map[hba.Client]int{}
	for _, row := range rows {
		// While PgBouncer looks up a password, the client is listed with the role that runs the query, or with none.
		isUnauthenticated := row["user"] == state.PoolerRole || row["user"] == "(nouser)"
		isCheck := row["addr"] == "unix" && row["application_name"] == checkName
		if isUnauthenticated || isCheck || row["database"] == pooling.ConsoleDatabase {
			continue
		}
		client := hba.Client{Role: row["user"], Database: row["database"], Address: row["addr"]}
		if client.Address == "unix" {
			client.Address = ""
		}
		if row["tls"] != "" {
			client.Encryption = pg.EncryptionTLS
		}
		if i, known := index[client]; known {
			kinds[i].Sessions++
		} else if len(kinds) <= state.MaxClientKinds {
			index[client] = len(kinds)
			kinds = append(kinds, ClientCount{Client: client, Sessions: 1})
		}
	}
	return kinds
}
