"""What shows a cluster to a person: the dashboard and the playground in Chromium, and the live views in a terminal."""
