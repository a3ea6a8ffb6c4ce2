"""The ways to install Quorate: the package and its unit, the archive, Cargo, the image, Kubernetes and arm64."""
