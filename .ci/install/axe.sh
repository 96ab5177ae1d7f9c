#!/bin/bash
# Installs axe-core from npm in the user's cache directory if necessary, and prints the path of its script for
# testenv.Provide. The browser tests check the accessibility of the web interface with it.
set -euo pipefail

readonly axe=4.14.1

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" axe

provide_npm
provide "axe-core-$axe" from_npm "axe-core@$axe"
echo "$cache/axe-core-$axe/lib/node_modules/axe-core/axe.min.js"
