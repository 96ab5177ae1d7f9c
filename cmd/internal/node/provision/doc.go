// Package provision fills the data directory by a clone, a rewind or a restore. It also determines which replaced data
// must be retained, such as the writes of a standby that was promoted manually.
package provision
