// Package release tests the gate of make release-check, and the apt repository that make packages builds.
package release
