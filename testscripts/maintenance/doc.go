// Package maintenance tests planned work on running clusters: switchovers, restarts, upgrades of PostgreSQL and of
// ramd, and the poolers that hold clients meanwhile.
package maintenance
