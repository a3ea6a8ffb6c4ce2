"""Who may do what: users and grants, certificates, secrets, joining a cluster, and the commands that manage these."""
