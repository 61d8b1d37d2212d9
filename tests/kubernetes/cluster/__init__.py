"""A Kubernetes cluster inside the sandbox."""
