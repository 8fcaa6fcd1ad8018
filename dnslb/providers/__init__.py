"""DNS providers: one subpackage for each, implementing `dnslb.ports.Provider`."""
