package speccmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// hostNeeds is what a spec requires of the hosts of its data nodes, besides ram and the files that the spec names. The
// Ansible role installs it.
type hostNeeds struct {
	// Packages are the names of Debian packages.
	Packages []string `json:"packages"`
	// Postgres is the major version in Packages, or zero if the servers' programs may come from elsewhere.
	Postgres int `json:"postgres"`
	// Modules are the sorted names of the extensions, preloaded libraries and output plugins for that version.
	Modules []string `json:"modules"`
	// VirtualAddress is set if ramd needs the capabilities of endpoint.conf.
	VirtualAddress bool `json:"virtual_address"`
}

func needsOf(c *spec.Cluster) *hostNeeds {
	needs := &hostNeeds{Packages: []string{}, Modules: []string{}, VirtualAddress: c.Endpoint.HasAddress()}
	// Debian's package would take precedence over the programs in PATH with which an adopted server may run.
	if c.Postgres.BinDir == "" && state.ExistingData(c) == nil {
		needs.Postgres = c.Postgres.Version
		needs.Packages = append(needs.Packages, fmt.Sprintf("postgresql-%d", c.Postgres.Version))
		needs.Modules = append(needs.Modules, modulesOf(c)...)
	}
	if slices.ContainsFunc(localesOf(c), needsLocalePackage) {
		needs.Packages = append(needs.Packages, "locales-all")
	}
	if c.EndpointIsPooled() { // ramd runs the poolers
		needs.Packages = append(needs.Packages, "pgbouncer")
	}
	if c.Source != nil && c.Source.AllowedSigners != "" {
		needs.Packages = append(needs.Packages, "gnupg")
	}
	return needs
}

// needsLocalePackage reports whether a locale is neither empty nor part of the C library.
func needsLocalePackage(locale string) bool {
	language, _, _ := strings.Cut(locale, ".")
	return !slices.Contains([]string{"", "C", "POSIX"}, language)
}

// localesOf returns the values of the attributes and the parameters that name a locale. Some are empty.
func localesOf(c *spec.Cluster) []string {
	locales := []string{c.Postgres.Locale}
	for _, db := range c.Databases {
		locales = append(locales, db.Locale, db.LCCollate, db.LCCtype)
	}
	return append(locales, parameterValues(c, "lc_messages", "lc_monetary", "lc_numeric", "lc_time")...)
}

func modulesOf(c *spec.Cluster) []string {
	var modules []string
	for _, o := range c.Objects() {
		if e, isExtension := o.Declaration.(spec.Extension); isExtension && !o.Absent {
			modules = append(modules, e.Name)
		}
	}
	for _, slot := range c.Slots {
		modules = append(modules, slot.Plugin)
	}
	for _, list := range parameterValues(c, "shared_preload_libraries", "session_preload_libraries") {
		for library := range strings.SplitSeq(list, ",") {
			modules = append(modules, strings.TrimPrefix(strings.Trim(library, `" `), "$libdir/"))
		}
	}
	// No package is named after a path.
	modules = slices.DeleteFunc(modules, func(name string) bool { return name == "" || strings.Contains(name, "/") })
	slices.Sort(modules)
	return slices.Compact(modules)
}

// parameterValues returns the values that the named parameters have on any node, role or database.
func parameterValues(c *spec.Cluster, names ...string) (values []string) {
	scopes := []map[string]string{c.Postgres.Parameters}
	for _, n := range c.Nodes {
		scopes = append(scopes, n.Parameters)
	}
	for _, r := range c.Roles {
		scopes = append(scopes, r.Parameters)
	}
	for _, db := range c.Databases {
		scopes = append(scopes, db.Parameters)
		for _, settings := range db.RoleSettings {
			scopes = append(scopes, settings.Parameters)
		}
	}
	for _, parameters := range scopes {
		for name, value := range parameters {
			if slices.Contains(names, strings.ToLower(name)) {
				values = append(values, value)
			}
		}
	}
	return values
}
