package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/nodechange"
	"github.com/ramhq/ram/spec"
)

// change is a command that edits and applies the spec.
type change func(ctx context.Context, c Cluster, by string) (api.NodesChanged, error)

const (
	addSyntax    = "ADD NODE number 'host' port"
	removeSyntax = "REMOVE NODE number"
)

// parseChange parses ADD NODE and REMOVE NODE.
func parseChange(words []string) (statement, error) {
	s := statement{tag: strings.ToUpper(words[0]), timeout: changeTimeout}
	if n := len(words) - 2; n > 0 && strings.EqualFold(strings.Join(words[n:], " "), "AS JSON") {
		s.json, words = true, words[:n]
	}
	errSyntax := &sqlError{syntaxError, "expected " + addSyntax + ", or " + removeSyntax, helpHint}
	if len(words) < 3 || !strings.EqualFold(words[1], "NODE") {
		return s, errSyntax
	}
	_, err := strconv.Atoi(words[2])
	id, command := api.NodeRef(words[2]), strings.Join(words, " ")
	hasQuotedHost := len(words) == 5 && len(words[3]) > 2 && words[3][0] == '\''
	var c change
	switch {
	case err != nil:
		return s, errSyntax
	case s.tag == "REMOVE" && len(words) == 3:
		c = func(ctx context.Context, c Cluster, by string) (api.NodesChanged, error) {
			return nodechange.Remove(ctx, c, api.RemoveNodeRequest{Node: id, Message: command, By: by})
		}
	case s.tag == "ADD" && hasQuotedHost:
		port, err := strconv.Atoi(words[4])
		if err != nil {
			return s, errSyntax
		}
		host := strings.ReplaceAll(words[3][1:len(words[3])-1], "''", "'")
		c = func(ctx context.Context, c Cluster, by string) (api.NodesChanged, error) {
			return nodechange.Add(ctx, c, api.AddNodeRequest{Node: id, Address: host, Port: port, Message: command, By: by})
		}
	default:
		return s, errSyntax
	}
	s.table = &table{name: s.tag, columns: []column{integer("revision"), integer("run"), text("note")}, rows: c.apply}
	return s, nil
}

// apply runs the change and returns its result row.
func (ch change) apply(ctx context.Context, c Cluster, _ int) ([][]any, error) {
	info, err := c.Info(ctx)
	if err != nil {
		return nil, err
	}
	done, err := ch(ctx, c, "SQL on "+info.Node)
	var rejected *api.Error
	if errors.As(err, &rejected) {
		// 55000 is object_not_in_prerequisite_state.
		codes := map[int]string{
			http.StatusBadRequest: invalidValue, http.StatusNotFound: invalidValue,
			http.StatusConflict: "55000",
		}
		if code := codes[rejected.Status]; code != "" {
			return nil, &sqlError{code: code, message: rejected.Message}
		}
	}
	return [][]any{{int64(done.Revision), orNull(int64(done.Run)), done.Note}}, err
}

// forPostgres restricts the cluster for PostgreSQL's system user, which every SQL superuser can act as. A joining host
// receives the cluster's secrets, so SQL may add nodes only if hosts must authenticate with the cluster key. Otherwise
// a superuser could add a host under their control, read the admin token there, and use it against all hosts.
type forPostgres struct{ Cluster }

// Apply implements Cluster.
func (f forPostgres) Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	nodes, err := f.Nodes(ctx)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	isNew := func(wanted spec.Node) bool {
		return !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.Name == wanted.Name && n.Host == wanted.Host })
	}
	// Only a node that has joined has an incarnation. KeyID identifies the cluster key on its host.
	isWithoutKey := func(n api.NodeInfo) bool { return n.Incarnation != "" && n.Report.KeyID == "" }
	if without := slices.IndexFunc(nodes, isWithoutKey); without >= 0 && slices.ContainsFunc(r.Spec.Nodes, isNew) {
		return api.ApplyResponse{}, &sqlError{
			"42501", fmt.Sprintf("superusers in SQL can add nodes only when every host has the cluster's key, and "+
				"node %s has reported none", nodes[without].Name),
			"See ramctrl secrets keygen, or use ramctrl apply.",
		}
	}
	return f.Cluster.Apply(ctx, r)
}
