"""The running instance: creates the components, connects them and runs the controller."""
