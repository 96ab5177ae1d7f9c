// Package examples provides the example files that ramctrl init copies.
package examples

import "embed"

// Files has the Ansible playbooks with their role, and the scripts and the action of a workflow. The patterns must
// not match ansible/secrets, where the playbook saves keys. docker/Dockerfile.dockerignore lists the same paths.
//
//go:embed ansible/playbook.yml ansible/patch.yml ansible/roles
//go:embed gitops/install-ramctrl.sh gitops/try-specs.sh gitops/.github/actions/ramctrl/action.yml
var Files embed.FS
