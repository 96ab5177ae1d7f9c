// Command client operates a cluster through a client that oapi-codegen generates from the OpenAPI document.
// .ci/test/openapi.sh generates that code and starts the cluster.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"time"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "client:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, server, token string) error {
	c, err := NewClientWithResponses(server, WithRequestEditorFn(func(_ context.Context, r *http.Request) error {
		r.Header.Set("Authorization", "Bearer "+token)
		return nil
	}))
	if err != nil {
		return err
	}
	status, err := c.GetClusterStatusWithResponse(ctx)
	if err != nil {
		return err
	}
	if status.JSON200 == nil || status.JSON200.Data.Nodes == nil {
		return fmt.Errorf("unexpected status response: %s", status.Body)
	}
	s := status.JSON200.Data
	fmt.Printf("cluster %s, revision %d, primary %s\n", s.Cluster, s.Revision, s.Primary)
	standby := ""
	for _, n := range *s.Nodes {
		fmt.Printf("node %s: %s, %s\n", n.Name, n.Role, n.State)
		if n.Name != s.Primary {
			standby = n.Name
		}
	}
	if err := stopAndStart(ctx, c, standby); err != nil {
		return err
	}
	return checkUnknownNodeRejected(ctx, c)
}

// stopAndStart stops and restarts replication to a standby.
func stopAndStart(ctx context.Context, c *ClientWithResponses, standby string) error {
	var request ReplicationRequest
	if err := request.NodeId.FromReplicationRequestNodeId1(standby); err != nil {
		return err
	}
	stopped, err := c.PostReplicationStopWithResponse(ctx, request)
	if err != nil {
		return err
	}
	if stopped.JSON200 == nil {
		return fmt.Errorf("stop the replication to %s: %s", standby, stopped.Body)
	}
	replication, err := c.GetReplicationStatusWithResponse(ctx)
	if err != nil {
		return err
	}
	if replication.JSON200 == nil || replication.JSON200.Data.Standbys == nil {
		return fmt.Errorf("unexpected replication response: %s", replication.Body)
	}
	for _, s := range *replication.JSON200.Data.Standbys {
		fmt.Printf("standby %s: %s, stopped %t\n", s.Node, s.Receiver, s.Stopped)
		if s.Stopped != (s.Node == standby) {
			return fmt.Errorf("only the replication to %s should be stopped", standby)
		}
	}
	started, err := c.PostReplicationStartWithResponse(ctx, request)
	if err != nil {
		return err
	}
	if started.JSON200 == nil {
		return fmt.Errorf("start the replication to %s: %s", standby, started.Body)
	}
	return nil
}

// checkUnknownNodeRejected checks that a request for an unknown node is rejected with status 404.
func checkUnknownNodeRejected(ctx context.Context, c *ClientWithResponses) error {
	var request ReplicationRequest
	if err := request.NodeId.FromReplicationRequestNodeId0(99); err != nil {
		return err
	}
	rejected, err := c.PostReplicationStopWithResponse(ctx, request)
	if err != nil {
		return err
	}
	if rejected.JSON404 == nil {
		return fmt.Errorf("the request for unknown node 99 did not return status 404: %s", rejected.Body)
	}
	fmt.Printf("refused: %s\n", rejected.JSON404.Message)
	return nil
}
