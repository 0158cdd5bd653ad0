# The settings of this node: "man lockd-serve" describes them all.
data-dir: /var/lib/lockd

# The first node of a cluster, on a machine with the address 10.0.0.1:
#name: n1
#listen: :8080
#peer-listen: 10.0.0.1:7080
#secure: true

# Each further node has its own name and address, and these two from "lockd access invite NAME":
#join: [10.0.0.1:7080]
#invitation: lockdj_...

# If your machines are in several zones or racks, each node names its own:
#zone: eu-west-1a
