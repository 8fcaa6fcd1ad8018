"""The sources of health reports. They are independent of each other and of the controller."""
