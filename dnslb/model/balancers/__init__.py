"""Load balancers, their endpoints and policies, and the monitors that they need."""
