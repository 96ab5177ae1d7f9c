// Package adoption tests how ram imports, adopts and releases existing PostgreSQL servers, including those that
// Patroni, repmgr or Debian's tools manage.
package adoption
