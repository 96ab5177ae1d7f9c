package state

import "github.com/ramhq/ram/pg"

// PlainDefaultsFormat is the first format in which a new cluster gets Record.PlainDefaults, and in which no cluster has
// a default tcp_user_timeout.
const PlainDefaultsFormat = 8

// HasPlainDefaults reports whether the settings are those of a cluster with Record.PlainDefaults.
func (a Assignment) HasPlainDefaults() bool { return a.Settings[pg.PlainDefaultsSetting] != "" }
