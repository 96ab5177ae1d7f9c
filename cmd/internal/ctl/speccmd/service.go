package speccmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// service is a role, the database of the same name that it owns, and the lines of hba that admit it there.
type service struct {
	name string
	// clients has the address of each of the lines.
	clients, lines []string
}

// newService returns a service that c does not have yet. Without clients, it has those of the other services.
func newService(c *spec.Cluster, name string, clients []string) (service, error) {
	if hba.Name(name) == "" || name == "template1" {
		return service{}, cli.Usagef("%q cannot be the name of a service: choose another name", name)
	}
	for _, o := range c.Objects() {
		if o.Path == spec.RolePath(name) || o.Path == spec.DatabasePath(name) {
			return service{}, fmt.Errorf("the spec already has %s, so nothing was changed: choose another name", o.Title)
		}
	}
	if len(clients) == 0 {
		clients = commonClients(c)
	}
	if len(clients) == 0 {
		return service{}, cli.Usagef("the spec's hba does not imply the networks of the clients: " +
			"name them, as in --clients 10.0.0.0/24")
	}
	kind := "host"
	if c.ManagesTLS() || pooling.RequiresTLS(c.Postgres.HBA) {
		kind = "hostssl"
	}
	s := service{name: name, clients: clients}
	for _, address := range clients {
		line := fmt.Sprintf("%s %[2]s %[2]s %s %s", kind, hba.Name(name), address, hba.MethodSCRAM)
		if rule, _ := hba.ParsePasswordRule(line, c.Postgres.Version); address == "" || rule.Address != address {
			return service{}, cli.Usagef("--clients %q is not a network: write one such as 10.0.0.0/24 or 10.0.0.7/32", address)
		}
		s.lines = append(s.lines, line)
	}
	return s, nil
}

// commonClients returns the addresses in the password rules of a spec if they are the same for each role and database,
// and otherwise nil. It ignores sensitive lines, whose text must not be copied.
func commonClients(c *spec.Cluster) (common []string) {
	byNames := map[string][]string{}
	for _, v := range c.Values() {
		if v.Name != spec.HBAValue || v.Sensitive() {
			continue
		}
		if rule, _ := hba.ParsePasswordRule(v.Text, c.Postgres.Version); rule.Address != "" {
			names := fmt.Sprintf("%q %q", rule.Databases, rule.Roles)
			byNames[names] = append(byNames[names], rule.Address)
		}
	}
	for _, addresses := range byNames {
		addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
		if common != nil && !slices.Equal(common, addresses) {
			return nil
		}
		common = addresses
	}
	return common
}

// addTo returns a copy of c that has the service. password is encrypted.
func (s service) addTo(c *spec.Cluster, password string) *spec.Cluster {
	next := *c
	next.Roles = append(slices.Clone(c.Roles), spec.Role{Name: s.name, Login: true, Password: password})
	next.Databases = append(slices.Clone(c.Databases), spec.Database{Name: s.name, Owner: s.name})
	// The first matching line applies. The new lines must not bypass an exception, but the rejections at the end are only
	// for the clients that no line admits.
	at := len(c.Postgres.HBA)
	for i, line := range slices.Backward(c.Postgres.HBA) {
		if strings.TrimSpace(hba.WithoutComment(line)) == "" {
			continue
		}
		if !hba.RejectsEverywhere(line, c.Postgres.Version) {
			break
		}
		at = i
	}
	next.Postgres.HBA = slices.Insert(slices.Clone(c.Postgres.HBA), at, s.lines...)
	return &next
}
