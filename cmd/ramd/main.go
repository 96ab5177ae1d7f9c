// Command ramd runs on every host of a PostgreSQL cluster and reconciles the host with the cluster's spec.
package main

import (
	"os"

	"github.com/ramhq/ram/cmd/internal/ramd"
	_ "github.com/ramhq/ram/pg/backup/objstore/azure"
	_ "github.com/ramhq/ram/pg/backup/objstore/gcs"
	_ "github.com/ramhq/ram/pg/backup/objstore/s3"
)

func main() {
	os.Exit(ramd.Main(os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}
